# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which store the configuration names."""

from __future__ import annotations

import importlib
import logging
import re
from collections.abc import Callable
from pathlib import Path
from urllib.parse import unquote

from odyssey.config import Config
from odyssey.state.shared.database import Database
from odyssey.state.shared.store import SharedStore
from odyssey.state.sqlite import SqliteStore
from odyssey.state.store import Set, Store, StoreUnusableError
from rdmp.settings import ConfigError

_log = logging.getLogger(__name__)
_DATABASES = {  # by scheme: the module, which is named as its extra is, and the class
    "postgresql": ("postgres", "Postgres"), "postgres": ("postgres", "Postgres"),
    "mongodb": ("mongodb", "MongoDB"), "mongodb+srv": ("mongodb", "MongoDB"),
}  # fmt: skip
_PASSWORD = re.compile(r"://[^/:@]*:[^?]*@|[?&;]password=")
_PASS_PHRASE = re.compile(r"(?i)[?&;](sslpassword|tlsCertificateKeyFilePassword)=")
TLS_FILES = re.compile(r"(?i)[?&;](sslrootcert|sslcert|sslkey|tlsCAFile|tlsCertificateKeyFile)=(?!system\b)([^&;]+)")
"""Finds each option of a URL that names a file of TLS, and that file."""
_ENCRYPTED = re.compile(rb"BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED")  # RFC 7468, 11; RFC 1421, 4.6.1.1
CLUSTER = "cluster"
"""Key of the document that names whose store this is."""


def make_store(config: Config) -> Store:
    """A store that is not open yet. Raises ConfigError."""
    settings = config.store
    if settings.url is None:
        if settings.password_file is not None:
            raise ConfigError("[store] has a password_file and no url; name the database, or leave both out for SQLite")
        return SqliteStore(config.state_dir, settings.event_bytes)
    return SharedStore(make_database(settings.url, settings.password_file, settings.timeout), settings)


def make_database(url: str, password_file: Path | None, timeout: float) -> Database:
    """The database that `url` names, not connected yet; `timeout` in seconds. Raises ConfigError."""
    if _PASSWORD.search(url):
        raise ConfigError("[store] url holds a password; put it into a file of mode 0600, named by password_file")
    if phrase := _PASS_PHRASE.search(unquote(url)):
        # No refusal: that would end odysseyd at an upgrade, and the phrase alone opens nothing.
        _log.warning("[store] url holds the pass phrase of a key (%s), so only its file's mode protects it", phrase[1])
    if (found := _DATABASES.get(url.partition("://")[0])) is None:
        known = ", ".join(f"{scheme}://" for scheme in _DATABASES)
        raise ConfigError(f"[store] url must begin with one of {known}; leave it out for SQLite")
    for option, file in TLS_FILES.findall(url):
        try:
            content = Path(unquote(file)).read_bytes()
        except OSError as error:
            raise ConfigError(f"[store] url: {option} {file} cannot be read: {error.strerror}") from error
        if _ENCRYPTED.search(content) and not phrase:  # OpenSSL would ask at the terminal
            remedy = "remove that with openssl pkey, which does not copy a certificate of the same file"
            raise ConfigError(f"[store] url: the key in {file} has a pass phrase; {remedy}")
    extra, name = found
    password = _Password(password_file) if password_file else lambda: None
    try:
        kind: Callable[..., Database] = getattr(importlib.import_module(f"odyssey.state.shared.{extra}"), name)
        return kind(url, password, timeout)
    except ImportError as error:
        raise ConfigError(f"[store] url: {error}; install the extra: pip install 'odyssey-sdmi[{extra}]'") from error
    except ValueError as error:
        hint = "; name a password_file" if password_file is None and "password" in str(error) else ""
        raise ConfigError(f"[store] url: {error}{hint}") from error


async def require_own(store: Store, cluster: str, *, claim: bool = False) -> None:
    """Raise StoreUnusableError if an open store is another cluster's; a leader may `claim` one that is nobody's."""
    if (found := await store.get(CLUSTER)) is None:
        if claim:
            await store.commit(Set(CLUSTER, {"name": cluster}))
    elif found.value["name"] != cluster:
        raise StoreUnusableError(
            f"the store belongs to the cluster {found.value['name']}, and this odysseyd to {cluster}; "
            "give each cluster a database of its own"
        )


class _Password:
    """What the file says now; while it cannot be used, what it said last. Raises ConfigError when it is made."""

    def __init__(self, path: Path) -> None:
        self._path, self._last, self._told = path, _password(path), False

    def __call__(self) -> str:
        try:
            self._last, self._told = _password(self._path), False
        except ConfigError as error:
            if not self._told:
                _log.warning("%s; the password from before is used", error)
            self._told = True
        return self._last


def _password(path: Path) -> str:
    try:
        if path.stat().st_mode & 0o077:
            raise ConfigError(f"[store] password_file: others may read {path}; run: chmod 600 {path}")
        return path.read_text(encoding="utf-8").rstrip("\r\n")
    except (OSError, UnicodeError) as error:
        raise ConfigError(f"[store] password_file: {path} cannot be read: {error}") from error
