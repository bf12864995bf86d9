# SPDX-License-Identifier: AGPL-3.0-or-later
"""A release: version, chapter of the changelog, commit, packages and tag, or none of them."""

from __future__ import annotations

import datetime
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from lab.shell import LabError
from release import changelog
from release.history import Sources

Build = Callable[[Sources, Path], object]
"""Makes the packages of sources, as a folder."""


def make(sources: Sources, wanted: str | None, day: datetime.date, build: Build, out: Path) -> str:
    """Release what is committed, with its packages in `out`, and return its version. Raises LabError, OSError.

    It is made in a work tree of its own, so that neither a failure nor a kill touches that of the person.
    """
    if not sources.in_git:
        raise LabError(f"{sources.root} is no clone of git, and a release is a commit")
    if changed := sources.changed():
        raise LabError(f"a release is made of what is committed; commit or remove: {'; '.join(changed[:5])}")
    try:
        with tempfile.TemporaryDirectory(prefix="odyssey-release-") as work:
            apart = Sources(Path(work, "sources"))
            sources.git("worktree", "add", "--quiet", "--detach", str(apart.root))
            version = _commit(apart, wanted, day)
            build(apart, Path(work, "dist"))
            apart.git("tag", "--annotate", "--message", f"Odyssey {version}", f"v{version}")
            try:
                sources.git("merge", "--quiet", "--ff-only", apart.git("rev-parse", "HEAD"))
            except LabError:
                sources.git("tag", "--delete", f"v{version}")
                raise
            shutil.rmtree(out, ignore_errors=True)
            shutil.move(Path(work, "dist"), out)
    finally:
        sources.git("worktree", "prune")
    return version


def _commit(sources: Sources, wanted: str | None, day: datetime.date) -> str:
    files = [file for file in (sources.root / "docs/changes").iterdir() if file.name != "README.md"]
    fragments = {file.name: file.read_text(encoding="utf-8") for file in files}
    version = changelog.next_version(sources.version, fragments, wanted)
    if sources.git("tag", "--list", f"v{version}"):
        raise LabError(f"the tag v{version} exists; name another version: make release VERSION=X.Y.Z")
    log = sources.root / "CHANGELOG.md"
    log.write_text(changelog.with_chapter(log.read_text(encoding="utf-8"), version, day, fragments), "utf-8")
    sources.write_version(version)
    for file in files:
        file.unlink()
    sources.git("commit", "--all", "--quiet", "--message", f"Release {version}")
    return version
