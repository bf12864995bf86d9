# SPDX-License-Identifier: AGPL-3.0-or-later
"""A release: version, chapter of the changelog, commit, packages and tag, or none of them."""

from __future__ import annotations

import datetime
from collections.abc import Callable

from lab.shell import LabError
from release import changelog
from release.history import Sources


def make(sources: Sources, wanted: str | None, day: datetime.date, build: Callable[[], object]) -> str:
    """Release what is committed, and return its version; `build` makes its packages. Raises LabError, OSError."""
    if not sources.in_git:
        raise LabError(f"{sources.root} is no clone of git, and a release is a commit")
    if changed := sources.changed():
        raise LabError(f"a release is made of what is committed; commit or remove: {'; '.join(changed[:5])}")
    files = [file for file in (sources.root / "docs/changes").iterdir() if file.name != "README.md"]
    fragments = {file.name: file.read_text(encoding="utf-8") for file in files}
    version = changelog.next_version(sources.version, fragments, wanted)
    if sources.git("tag", "--list", f"v{version}"):
        raise LabError(f"the tag v{version} exists; name another version: make release VERSION=X.Y.Z")
    log, before = sources.root / "CHANGELOG.md", sources.git("rev-parse", "HEAD")
    try:
        log.write_text(changelog.with_chapter(log.read_text(encoding="utf-8"), version, day, fragments), "utf-8")
        sources.write_version(version)
        for file in files:
            file.unlink()
        sources.git("commit", "--all", "--quiet", "--message", f"Release {version}")
        build()
        sources.git("tag", "--annotate", "--message", f"Odyssey {version}", f"v{version}")
    except BaseException:
        sources.git("reset", "--hard", "--quiet", before)
        raise
    return version
