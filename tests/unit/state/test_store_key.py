# SPDX-License-Identifier: AGPL-3.0-or-later
"""The files that the URL of a store names."""

from __future__ import annotations

from pathlib import Path

import pytest

from odyssey.state.opening import make_database
from rdmp.settings import ConfigError


def test_they_are_found_among_options_that_semicolons_part(tmp_path: Path) -> None:
    (ca := tmp_path / "ca.pem").touch()
    (key := tmp_path / "key.pem").write_text("Proc-Type: 4,ENCRYPTED")
    with pytest.raises(ConfigError, match="has a pass phrase"):
        make_database(f"mongodb://db/odyssey?tlsCAFile={ca};tlsCertificateKeyFile={key}", None, 1)
