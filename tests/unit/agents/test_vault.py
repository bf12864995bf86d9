# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a host does with secrets when whoever passes them on lies."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agents.secrets import Secrets
from agents.vault import SecretError, Vault
from odyssey.security.ca import CertificateAuthority
from rdmp.enrolment import pki_files
from rdmp.sealing import commit_to, salt_of, seal
from rdmp.tls import Identity
from tests.unit.agents.documents import spec

KEY = "shop/db-password"
FIRST, SECOND = "1-" + "a" * 16, "2-" + "b" * 16
VALUE = b"correct horse\0\xff"


class Cluster:
    """A CA and its hosts, as odysseyd and odysseyctl see them."""

    def __init__(self, folder: Path, cluster: str = "lab") -> None:
        self.folder = folder
        self.authority = CertificateAuthority.create(folder / "ca", cluster)

    def certificate(self, role: str, name: str) -> str:
        self.authority.issue(role, name, self.folder / name)
        return (self.folder / name / "cert.pem").read_text()

    def host(self, name: str) -> Vault:
        self.certificate("agent", name)
        return Vault(self.folder / name / "vault", pki_files(self.folder / name))

    def sealed(self, host: str, version: str = FIRST, key: str = KEY, value: bytes = VALUE) -> str:
        """What `odysseyctl secret set` sends."""
        certificate, ca = (self.folder / host / "cert.pem").read_text(), self.folder / "ca/ca.pem"
        return seal(value, f"secret {key} {version}", Identity("lab", "agent", host), certificate, ca)


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path / "lab")


def keep(vault: Vault, sealed: str, version: str = FIRST, key: str = KEY, **more: Any) -> Any:
    return vault.answer("keep_secret", {"secret": key, "version": version, "sealed": sealed, **more})["same"]


def test_a_value_is_kept_in_a_file_of_its_own_and_given_to_nodes_by_version(cluster: Cluster, tmp_path: Path) -> None:
    vault = cluster.host("h1")
    keep(vault, cluster.sealed("h1"))
    keep(vault, cluster.sealed("h1", SECOND, value=b"new"), SECOND)
    assert vault.versions() == {KEY: [FIRST, SECOND]}
    path = cluster.folder / "h1/vault" / KEY / FIRST
    assert path.read_bytes() == VALUE and path.stat().st_mode & 0o777 == 0o600
    assert all(folder.stat().st_mode & 0o777 == 0o700 for folder in path.parents[:3])
    (tmp_path / "target").mkdir()
    secrets = Secrets(tmp_path / "by-hand", tmp_path / "target", vault)
    for version, value in ((FIRST, VALUE), (SECOND, b"new")):
        node = spec(secrets={"db-password": "/run/pw"}, secretVersions={"db-password": version})
        assert secrets.reasons(node) == ()
        assert secrets.place(node)["/run/pw"].read_bytes() == value


def test_a_host_may_be_asked_whether_a_value_is_the_one_it_has(cluster: Cluster) -> None:
    vault = cluster.host("h1")
    assert keep(vault, cluster.sealed("h1")) is None
    assert keep(vault, cluster.sealed("h1", SECOND), SECOND, before=FIRST) is True
    assert vault.versions() == {KEY: [FIRST]}
    assert keep(vault, cluster.sealed("h1", SECOND, value=b"new"), SECOND, before=FIRST) is False


def test_a_sealed_value_is_good_for_one_secret_one_version_and_one_host(cluster: Cluster) -> None:
    first, second = cluster.host("h1"), cluster.host("h2")
    sealed = cluster.sealed("h1")
    for vault, version, key in (
        (first, FIRST, "shop/api-key"), (first, FIRST, "bank/db-password"), (first, SECOND, KEY), (second, FIRST, KEY),
    ):  # fmt: skip
        with pytest.raises(SecretError, match="not sealed for"):
            keep(vault, sealed, version, key)
    assert first.versions() == second.versions() == {}


def test_a_version_never_changes_its_value(cluster: Cluster) -> None:
    vault = cluster.host("h1")
    keep(vault, cluster.sealed("h1"))
    keep(vault, cluster.sealed("h1"))  # a repeat
    with pytest.raises(SecretError, match="never changes"):
        keep(vault, cluster.sealed("h1", value=b"forged"))
    assert vault.value(KEY, FIRST) == VALUE


def test_a_host_hands_a_value_on_to_another_one(cluster: Cluster) -> None:
    giver, newcomer = cluster.host("h1"), cluster.host("h2")
    keep(giver, cluster.sealed("h1"))
    to = {"host": "h2", "certificate": newcomer.answer("secrets", {})["certificate"]}
    sealed = giver.answer("seal_secret", {"secret": KEY, "version": FIRST, **to})["sealed"]
    keep(newcomer, sealed)
    assert newcomer.value(KEY, FIRST) == VALUE


def test_a_value_with_a_commitment_is_taken_only_with_its_salt_which_goes_with_it(cluster: Cluster) -> None:
    vault, what, salt = cluster.host("h1"), f"secret {KEY} {FIRST}", b"s" * 32
    owner = Identity("lab", "agent", "h1"), vault.answer("secrets", {})["certificate"], cluster.folder / "ca/ca.pem"
    commitment, sealed = commit_to(VALUE, what, salt), seal(salt, salt_of(what), *owner)
    with pytest.raises(SecretError, match="not the value that was set"):
        keep(vault, cluster.sealed("h1", value=b"forged"), commitment=commitment, salt=sealed)
    with pytest.raises(SecretError, match="not sealed for"):
        keep(vault, cluster.sealed("h1"), commitment=commitment)
    keep(vault, cluster.sealed("h1"), commitment=commitment, salt=sealed)
    assert vault.versions() == {KEY: [FIRST]} and vault.answer("secrets", {})["commitments"] == [commitment]
    vault.answer("forget_secret", {"secret": KEY, "versions": [FIRST]})
    assert not list((cluster.folder / "h1/vault").iterdir())


def test_no_value_goes_to_a_host_that_the_ca_does_not_know(cluster: Cluster, tmp_path: Path) -> None:
    giver = cluster.host("h1")
    keep(giver, cluster.sealed("h1"))
    forged = Cluster(tmp_path / "forged").certificate("agent", "h9")
    for certificate, reason in (
        (forged, "was not signed by the CA"),
        (cluster.certificate("agent", "h2"), "is of odyssey://lab/agent/h2"),
        (cluster.certificate("operator", "h9"), "is of odyssey://lab/operator/h9"),
        ("-----BEGIN CERTIFICATE-----", "cannot be read"),
    ):
        with pytest.raises(SecretError, match=reason):
            giver.answer("seal_secret", {"secret": KEY, "version": FIRST, "host": "h9", "certificate": certificate})


def test_what_is_forgotten_is_gone(cluster: Cluster) -> None:
    vault = cluster.host("h1")
    keep(vault, cluster.sealed("h1"))
    for _ in range(2):
        vault.answer("forget_secret", {"secret": KEY, "versions": [FIRST]})
    assert vault.versions() == {} and not list((cluster.folder / "h1/vault").iterdir())
    with pytest.raises(SecretError, match="is not on this host"):
        vault.value(KEY, FIRST)


def test_a_secret_of_the_cluster_is_the_one_that_was_set_last_or_a_file(cluster: Cluster, tmp_path: Path) -> None:
    vault = cluster.host("h1")
    secrets = Secrets(tmp_path / "by-hand", tmp_path, vault)
    (tmp_path / "by-hand/_cluster").mkdir(parents=True)
    (tmp_path / "by-hand/_cluster/hub").write_bytes(b"written")
    (tmp_path / "by-hand/_cluster/hub").chmod(0o600)
    assert secrets.of_cluster("hub") == b"written"
    for version in ("10-" + "c" * 16, "9-" + "d" * 16):
        keep(vault, cluster.sealed("h1", version, "_cluster/hub", version.encode()), version, "_cluster/hub")
    assert secrets.of_cluster("hub").startswith(b"10-")
