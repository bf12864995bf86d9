# SPDX-License-Identifier: AGPL-3.0-or-later
"""python -m lab.bare up | down | shell NAME | off NAME | on NAME | replace NAME"""

from __future__ import annotations

import argparse
import os
import sys

from lab.bare.machines import ALL, Machines, settings_of_environment
from lab.daemons import ROOT
from lab.shell import LabError

_OF_ONE = {
    "shell": "be root on a machine; commands may come by standard input",
    "off": "pull its plug",
    "on": "boot it",
    "replace": "put a new machine in its place",
}


def main() -> int:
    """Do one thing to the bare machines; exit code 1 with the reason if that fails."""
    parser = argparse.ArgumentParser(prog="lab.bare", description="the machines of docs/install.md, as containers")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("up", help="cable and boot all, with new disks")
    commands.add_parser("down", help="remove all")
    for command, text in _OF_ONE.items():
        commands.add_parser(command, help=text).add_argument("name", choices=[machine.name for machine in ALL])
    given = parser.parse_args()
    try:
        machines = Machines(settings_of_environment(), ROOT)
        match given.command:
            case "up":
                machines.up(print)
                print("To type on one of them: .venv/bin/python -m lab.bare shell desk")
            case "down":
                machines.down()
            case "shell":
                argv = machines.shell(given.name, terminal=sys.stdin.isatty())
                os.execvp(argv[0], argv)
            case _:
                deeds = {"off": machines.power_off, "on": machines.power_on, "replace": machines.replace}
                deeds[given.command](given.name)
    except LabError as error:
        print(f"lab: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
