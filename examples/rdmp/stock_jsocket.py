# SPDX-License-Identifier: AGPL-3.0-or-later
"""Publish with nothing but jsocket: python examples/rdmp/stock_jsocket.py /run/odyssey/odysseyd.sock TOPIC JSON."""

import json
import socket
import sys

import jsocket

client = jsocket.JsonClient()
client.close()  # it knows IPv4 only, but takes any socket that it is given
client.socket = client.conn = socket.socket(socket.AF_UNIX)
client.timeout = 30
client.socket.connect(sys.argv[1])
client.send_obj({"type": "hello", "versions": [1, 1], "name": "script", "role": "operator", "boot": "1", "epoch": 0})
client.read_obj()  # the welcome
client.send_obj({"type": "publish", "id": "1", "topic": sys.argv[2], "data": json.loads(sys.argv[3])})
while (answer := client.read_obj())["type"] == "ping":
    client.send_obj({"type": "pong", "n": answer["n"]})
print(json.dumps(answer))
sys.exit(0 if "result" in answer else 3)
