# SPDX-License-Identifier: AGPL-3.0-or-later
"""The two packages of npm, each by version and digest. ``python -m tests.page.packages`` is `make vendor`."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import tarfile
import urllib.request
from dataclasses import dataclass

from lab.settings import Settings
from web.routes import STATIC

FETCH_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class Package:
    """`integrity` is what `npm view NAME@VERSION dist.integrity` prints."""

    name: str
    version: str
    integrity: str

    def read(self, file: str) -> bytes:
        """One of its files; the archive is fetched once. Raises OSError, and ValueError if it is another one."""
        kept = Settings.from_environment().cache / f"{self.name}-{self.version}.tgz"
        if not kept.exists():
            registry = os.environ.get("NPM_CONFIG_REGISTRY", "https://registry.npmjs.org").rstrip("/")
            with urllib.request.urlopen(f"{registry}/{self.name}/-/{kept.name}", timeout=FETCH_SECONDS) as answer:
                kept.parent.mkdir(parents=True, exist_ok=True)
                (new := kept.with_suffix(f".{os.getpid()}")).write_bytes(answer.read())
            new.replace(kept)
        content = kept.read_bytes()
        if f"sha512-{base64.b64encode(hashlib.sha512(content).digest()).decode()}" != self.integrity:
            kept.unlink()
            raise ValueError(f"what came as {kept.name} has another digest")
        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            found = archive.extractfile(f"package/{file}")
            assert found is not None
            return found.read()


LIT = Package(
    "lit-html", "3.3.3",
    "sha512-el8M6jK2o3RXBnrSHX3ZKrsN8zEV63pSExTO1wYJz7QndGYZ8353e2a5PPX+qHe2aGayfnchQmkAojaWAREOIA==",
)  # fmt: skip
AXE = Package(
    "axe-core", "4.14.1",
    "sha512-FHfa+lmNjQZfJz1q8wKqIDwC6DExcHt/pkjNQb09a3NPjCKg2rhu5qb2S4r76ASyFNNtuFooJpZe37OgudVGtQ==",
)  # fmt: skip
VENDORED = ("LICENSE", "lit-html.js", "directive.js", "directive-helpers.js", "directives/repeat.js")

if __name__ == "__main__":
    for name in VENDORED:
        (STATIC / "vendor" / name).write_bytes(LIT.read(name))
    print(f"{LIT.name} {LIT.version} is in {STATIC / 'vendor'}")
