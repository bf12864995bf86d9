# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python listening.py PORT COMMAND...``: run a command with a socket of this machine's loopback, as systemd would.

So a daemon inside a network namespace is reached by a browser outside.
"""

import os
import socket
import sys

if __name__ == "__main__":
    listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
    os.dup2(listener.fileno(), 3)
    os.set_inheritable(3, True)
    os.execvpe(sys.argv[2], sys.argv[2:], {**os.environ, "LISTEN_FDS": "1", "LISTEN_PID": str(os.getpid())})
