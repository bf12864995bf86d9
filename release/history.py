# SPDX-License-Identifier: AGPL-3.0-or-later
"""Releases, as git has them. A release is a commit with the subject `Release X.Y.Z`: tags do not reach every clone."""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from pathlib import Path

from lab.shell import run

VERSION_FILE = Path("rdmp/version.py")
VERSION = r"(?:0|[1-9]\d*)\.(?:0|[1-9]\d*)\.(?:0|[1-9]\d*)"
"""https://semver.org, without pre-releases."""
_ASSIGNMENT = re.compile(r'(?<=^__version__ = ")[^"]+', re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Release:
    """A version, and the commit that it is."""

    version: str
    commit: str


@dataclass(frozen=True, slots=True)
class Sources:
    """A folder with Odyssey's sources, of git or not. Methods raise LabError where git fails."""

    root: Path

    def git(self, *arguments: str) -> str:
        """What git prints."""
        return run(["git", "-C", str(self.root), *arguments]).strip()

    @property
    def in_git(self) -> bool:
        """Whether there is a history."""
        return (self.root / ".git").exists()

    @property
    def version(self) -> str:
        """That of the last release."""
        return str(_ASSIGNMENT.findall((self.root / VERSION_FILE).read_text(encoding="utf-8"))[0])

    def write_version(self, version: str) -> None:
        """Make every program of these sources tell `version`."""
        file = self.root / VERSION_FILE
        file.write_text(_ASSIGNMENT.sub(version, file.read_text(encoding="utf-8")), encoding="utf-8")

    def releases(self) -> list[Release]:
        """Those that lead here, the newest first."""
        log = self.git("log", "--format=%H %s", "--", str(VERSION_FILE)) if self.in_git else ""
        return [Release(version, commit) for commit, version in re.findall(rf"(?m)^(\w+) Release ({VERSION})$", log)]

    def changed(self) -> list[str]:
        """Files that are not committed."""
        return self.git("status", "--porcelain").splitlines() if self.in_git else []

    def build_version(self) -> str:
        """What packages of these sources are called: `0.1.0`, or `0.1.0+3.g1f14010` three commits later.

        With changes that are not committed the time stands before the commit, for apt takes no version twice.
        """
        if not self.in_git:
            return self.version
        since = [f"^{release.commit}" for release in self.releases()[:1]]
        commits = self.git("rev-list", "--count", "HEAD", *since)
        moment = time.strftime(".t%Y%m%d%H%M%S", time.gmtime()) if self.changed() else ""
        if commits == "0" and not moment:
            return self.version
        return f"{self.version}+{commits}{moment}.g{self.git('rev-parse', '--short=7', 'HEAD')}"
