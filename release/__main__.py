# SPDX-License-Identifier: AGPL-3.0-or-later
"""python -m release deb [--out FOLDER] | make [--version X.Y.Z] | host-image [--ssh-key FILE] | cached-host-image"""

from __future__ import annotations

import argparse
import datetime
import functools
import sys
from pathlib import Path

from lab.settings import Settings
from lab.shell import LabError
from release import hostimage, making, packages
from release.history import Sources


def _tell(line: str) -> None:
    print(line, flush=True)


def main() -> int:
    """Build packages, or make a release; exit code 1 with the reason if that fails."""
    sources = Sources(Path(__file__).resolve().parents[1])
    parser = argparse.ArgumentParser(prog="release", description="Debian packages and releases of Odyssey")
    commands = ("deb", "make", "host-image", "cached-host-image")
    text = "packages of what is here; a release; the disk of machines; the same in the lab's cache, unless it is there"
    parser.add_argument("command", choices=commands, help=text)
    parser.add_argument("--ssh-key", type=Path, help="a public key with which root may sign in on machines")
    parser.add_argument("--version", help="of the release (default: as the news fragments ask for)")
    parser.add_argument("--out", type=Path, default=sources.root / "dist", help="the folder that is made anew")
    given = parser.parse_args()
    if given.out.name != "dist":  # whatever is in it goes
        parser.error("--out must be a folder that is called dist")
    build = functools.partial(packages.build, cache=sources.root / "build", progress=_tell)
    try:
        if given.command == "make":
            today = datetime.datetime.now(datetime.UTC).date()
            version = making.make(sources, given.version, today, build, given.out)
            print(f"Release {version} is committed, tagged and in {given.out}. Next: git push --follow-tags")
        elif given.command == "host-image":
            image = given.out / f"odyssey-host-{sources.build_version()}.qcow2"
            hostimage.build(sources, image, Settings.from_environment().cache, _tell, given.ssh_key)
            print("Next: copy it to each hypervisor, and name it in a pool (docs/hypervisors.md).")
        elif given.command == "cached-host-image":
            print(hostimage.cached(sources, Settings.from_environment().cache, _tell))
        else:
            version = build(sources, given.out)
            print(f"Odyssey {version} is in {given.out}. Next: copy that to each server, and run `install` in it.")
    except (LabError, OSError) as error:
        print(f"release: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
