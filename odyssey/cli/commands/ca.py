# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl ca`: the cluster's certificate authority, on the machine that holds its key. No daemon is asked."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from odyssey.cli.app import App, Group
from odyssey.cli.exits import Exit, Failure
from odyssey.security.ca import CaError, CertificateAuthority
from odyssey.security.hsm import EXAMPLE
from rdmp.roles import ROLES

DEFAULT_DIRECTORY = "/etc/odyssey/ca"

_directory = click.option(
    "--dir", "directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=DEFAULT_DIRECTORY,
    envvar="ODYSSEYCTL_CA",
    show_default=True,
    show_envvar=True,
    help="Where the CA is.",
)  # fmt: skip


@click.group(cls=Group)
def ca() -> None:
    """The certificate authority: who somebody is."""


@ca.command()
@click.option("--cluster", required=True, help="The cluster's name; it stands in every certificate.")
@click.option("--key", "key_uri", metavar="URI", help=f"Make the key in a PKCS#11 token, such as '{EXAMPLE}'.")
@_directory
def init(app: App, cluster: str, key_uri: str | None, directory: Path) -> None:
    """Make the CA of a new cluster. Whoever can read its key (mode 0600) can be anybody."""
    try:
        authority = CertificateAuthority.create(directory, cluster, key_uri)
    except (CaError, OSError) as error:
        raise Failure(str(error), Exit.REFUSED) from error
    _show(app, authority, directory)
    if key_uri is None:
        app.out.note(f"Keep {directory / 'ca.key'} safe, and a copy of it elsewhere.")


@ca.command()
@_directory
def show(app: App, directory: Path) -> None:
    """Show the CA: cluster, fingerprint, lifetime."""
    _show(app, _load(directory), directory)


@ca.command()
@_directory
def check(app: App, directory: Path) -> None:
    """Try whether the CA's key signs: its token is there, takes the PIN and has the right key."""
    authority = _load(directory)
    try:
        authority.check()
    except CaError as error:
        raise Failure(str(error), Exit.REFUSED) from error
    _show(app, authority, directory)
    app.out.note("The key signs.")


@ca.command()
@click.argument("role", type=click.Choice(tuple(ROLES)))
@click.argument("name")
@click.option("--out", type=click.Path(path_type=Path, file_okay=False), required=True, help="Directory for the files.")
@click.option("--host", "hosts", multiple=True, help="DNS name or address to put in too, for other software.")
@click.option("--rsa", "use_rsa", is_flag=True, help="Make an RSA key, for a switch that takes no other.")
@_directory
def issue(
    app: App, role: str, name: str, out: Path, hosts: tuple[str, ...], use_rsa: bool, directory: Path
) -> None:
    """Make a key and a certificate for ROLE NAME: cert.pem, key.pem (0600) and ca.pem in --out."""
    authority = _load(directory)
    try:
        files = authority.issue(role, name, out, hosts=hosts, use_rsa=use_rsa)
    except (CaError, OSError, ValueError) as error:
        raise Failure(str(error), Exit.REFUSED) from error
    paths = {"cert": str(files.cert), "key": str(files.key), "ca": str(files.ca)}
    app.out.answer({"identity": f"odyssey://{authority.cluster}/{role}/{name}", **paths})
    app.out.fields(paths)


def _load(directory: Path) -> CertificateAuthority:
    try:
        return CertificateAuthority.load(directory, attended=True)
    except CaError as error:
        raise Failure(str(error), Exit.REFUSED) from error


def _show(app: App, authority: CertificateAuthority, directory: Path) -> None:
    facts: dict[str, Any] = {
        "cluster": authority.cluster,
        "fingerprint": authority.fingerprint,
        "notBefore": authority.certificate.not_valid_before_utc.isoformat(),
        "notAfter": authority.certificate.not_valid_after_utc.isoformat(),
        "directory": str(directory),
        "key": authority.key_uri or str(directory / "ca.key"),
    }
    if app.out.json:
        app.out.data(facts)
    else:
        app.out.fields(facts)
