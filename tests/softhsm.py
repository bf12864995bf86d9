# SPDX-License-Identifier: AGPL-3.0-or-later
"""A SoftHSM token in a folder of its own, and what can happen to a card."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

MODULE = Path("/usr/lib/softhsm/libsofthsm2.so")
PIN = "right-pin"


class SoftHsm:
    """Whoever uses it needs `environment`."""

    def __init__(self, folder: Path) -> None:
        self._tokens, self._config, self.pin_file = folder / "tokens", folder / "softhsm.conf", folder / "pin"
        self._tokens.mkdir(parents=True)
        self._config.write_text(f"directories.tokendir = {self._tokens}\n")
        self.pin_file.touch(0o600)
        self.pin_file.write_text(f"{PIN}\n")
        self.environment = {"SOFTHSM2_CONF": str(self._config)}
        command = ["softhsm2-util", "--init-token", "--free", "--label", "our card", "--pin", PIN, "--so-pin", "1234"]
        subprocess.run(command, env=os.environ | self.environment, check=True, capture_output=True)

    def uri(self, name: str = "odyssey-ca") -> str:
        """That of a key in it."""
        return f"pkcs11:token=our%20card;object={name}?module-path={MODULE}&pin-source=file:{self.pin_file}"

    @contextlib.contextmanager
    def pulled(self) -> Iterator[None]:
        """The reader is empty."""
        away = self._tokens.rename(self._tokens.with_suffix(".away"))
        self._tokens.mkdir()
        try:
            yield
        finally:
            away.replace(self._tokens)

    @contextlib.contextmanager
    def hung(self) -> Iterator[None]:
        """The library never returns from C_Initialize."""
        away = self._config.rename(self._config.with_suffix(".away"))
        os.mkfifo(self._config)
        try:
            yield
        finally:
            away.replace(self._config)
