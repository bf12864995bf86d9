# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the lab makes of an engine's answers."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import UnixStreamServer

import pytest

from lab import LabError
from lab.engineapi import EngineApi


class _Refusing(BaseHTTPRequestHandler):
    """An engine that has no image, and speaks only a late version of the API."""

    def do_GET(self) -> None:
        status, body = {
            "version": (200, b'{"ApiVersion": "1.52"}'),
            "v1.52": (404, b'{"message": "reference does not exist: shop-db:1"}'),
        }.get(self.path.split("/")[1], (400, b'{"message": "client version is too old"}'))
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """A Unix socket has no address to log."""


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[EngineApi]:
    with UnixStreamServer(str(tmp_path / "docker.sock"), _Refusing) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield EngineApi(tmp_path / "docker.sock")
        server.shutdown()


def test_why_images_cannot_be_saved_is_told_in_the_words_of_the_engine(engine: EngineApi, tmp_path: Path) -> None:
    with pytest.raises(LabError, match="reference does not exist: shop-db:1"):
        engine.save(("shop-db:1",), tmp_path / "images.tar")
    assert not (tmp_path / "images.tar").exists()
