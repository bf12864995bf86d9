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


@pytest.mark.parametrize(
    "url",
    [
        "mongodb://db/odyssey?tlsCertificateKeyFilePassword",
        "mongodb://db/odyssey?tls=true;tlscertificatekeyfilepassword",
        "postgresql://db/odyssey?sslpassword",
    ],
)
def test_a_pass_phrase_in_the_url_is_warned_of_and_not_repeated(url: str, caplog: pytest.LogCaptureFixture) -> None:
    make_database(f"{url}=hush", None, 1)
    assert "holds the pass phrase" in caplog.text and "hush" not in caplog.text
