# SPDX-License-Identifier: AGPL-3.0-or-later
"""The CA's key in SoftHSM, on good days and on bad ones."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from odyssey.security import hsm
from odyssey.security.ca import CaError, CaUnavailable, CertificateAuthority
from rdmp.enrolment import EnrolmentError
from rdmp.rpc import RpcError
from tests.integration import test_renewal
from tests.integration.test_access import Site
from tests.softhsm import MODULE, PIN, SoftHsm

QUERY = "?module-path=/lib/a.so&pin-source=file:///etc/pin"


@pytest.fixture
def card(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SoftHsm:
    """With the key of the CA in the folder `hard`."""
    if not MODULE.exists():
        pytest.skip("softhsm2 is not installed")
    made = SoftHsm(tmp_path / "card")
    monkeypatch.setenv("SOFTHSM2_CONF", made.environment["SOFTHSM2_CONF"])
    CertificateAuthority.create(tmp_path / "hard", "lab", made.uri())
    return made


async def test_odysseyd_outlives_a_token_that_is_absent_or_hangs(
    card: SoftHsm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = Site(tmp_path)
    shutil.rmtree(tmp_path / "ca")
    CertificateAuthority.load((tmp_path / "hard").rename(tmp_path / "ca")).issue(
        "orchestrator", "odysseyd", tmp_path / "pki"
    )
    assert not list(tmp_path.rglob("*.key"))
    try:
        with card.pulled():
            await site.start()
            token = await site.token("bob")
            with pytest.raises(EnrolmentError, match=r"it is not there.*still good"):
                await site.enrol("bob", token)
        with card.hung(), monkeypatch.context() as patch:
            patch.setattr(hsm, "SIGN_SECONDS", 0.5)
            with pytest.raises(EnrolmentError, match="no answer within"):
                await asyncio.gather(site.enrol("bob", token), site.ask("status"))
        assert await site.refusal(await site.enrol("bob", token)) is None
    finally:
        await site.stop()


async def test_a_rotation_moves_a_cluster_to_a_token(
    card: SoftHsm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("odyssey.api.rotation.LOOK_SECONDS", 0.05)
    monkeypatch.setattr("rdmp.renewal.PAUSE_SECONDS", 0.02)
    async with contextlib.AsyncExitStack() as stack:
        site = test_renewal.Site(tmp_path, stack)
        await site.start()
        await site.agent("h1")
        before = site.certificate("h1").issuer
        with card.pulled(), pytest.raises(RpcError, match="it is not there"):
            await site.ask("ca.rotate", next=str(tmp_path / "hard"))
        await site.ask("ca.rotate", next=str(tmp_path / "hard"))
        await site.reaches("steady")
        assert before != site.certificate("h1").issuer == site.certificate("odysseyd").issuer


def test_a_wrong_pin_is_tried_once(card: SoftHsm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hsm, "_work", work := Mock(wraps=hsm._work))
    card.pin_file.write_text("guessed")
    for _ in range(3):
        with pytest.raises(CaUnavailable, match="is wrong; write the right one"):
            CertificateAuthority.load(tmp_path / "hard").check()
    assert work.call_count == 1
    with monkeypatch.context() as restarted, pytest.raises(CaUnavailable, match="risks no other"):
        restarted.setattr(hsm, "_refused", {})
        CertificateAuthority.load(tmp_path / "hard").check()
    card.pin_file.write_text(PIN)
    for _ in range(2):
        CertificateAuthority.load(tmp_path / "hard").check()


def test_the_keys_of_two_cas_are_not_mixed_up(card: SoftHsm, tmp_path: Path) -> None:
    with pytest.raises(CaError, match="has a key of that name already"):
        CertificateAuthority.create(tmp_path / "next", "lab", card.uri())
    CertificateAuthority.create(tmp_path / "next", "lab", card.uri("next;id=%01%ff"))
    shutil.copy(tmp_path / "next/ca.uri", tmp_path / "hard")
    with pytest.raises(CaUnavailable, match="is not the key of the CA certificate"):
        CertificateAuthority.load(tmp_path / "hard").issue("agent", "h1", tmp_path / "h1")


@pytest.mark.parametrize(
    "uri",
    [
        "", "/etc/ca.key", "pkcs11:object=a", f"pkcs11:token=a{QUERY}", f"pkcs11:object=a;object=b{QUERY}",
        f"pkcs11:object=a;type=cert{QUERY}", f"pkcs11:objcet=a{QUERY}", f"pkcs11:object=a{QUERY}&pin-value=4711",
    ],
)  # fmt: skip
def test_a_wrong_uri_is_refused_and_not_repeated(uri: str, tmp_path: Path) -> None:
    with pytest.raises(CaError, match="PKCS#11 URI") as caught:
        CertificateAuthority.create(tmp_path, "lab", uri)
    assert "4711" not in str(caught.value) and not list(tmp_path.iterdir())


@pytest.mark.skipif(os.geteuid() != 0, reason="only root is kept from libraries")
@pytest.mark.parametrize("fault", ["missing", "another's", "writable"])
def test_root_loads_no_library_that_others_can_change(tmp_path: Path, fault: str) -> None:
    library, pin = tmp_path / "library.so", tmp_path / "pin"
    pin.touch(0o600)
    pin.write_text("1234", encoding="ascii")
    if fault != "missing":
        library.touch()
        library.chmod(0o666 if fault == "writable" else 0o644)
        os.chown(library, 0 if fault == "writable" else 4321, 0)
    with pytest.raises(hsm.HsmError, match=r"cannot load the library|root does not load"):
        hsm.HsmKey.generate(hsm.KeyUri.parse(f"pkcs11:object=ca?module-path={library}&pin-source=file:{pin}"))
