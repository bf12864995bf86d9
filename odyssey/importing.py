# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyd --import FILE`."""

from __future__ import annotations

import contextlib
import logging
import os
from pathlib import Path

from odyssey.audit.witness import Witness
from odyssey.config import Config
from odyssey.security.renewal import noted
from odyssey.state.backup import BackupError, read, restore
from odyssey.state.opening import make_store
from odyssey.state.store import StoreError

_log = logging.getLogger(__name__)


async def import_file(path: Path, config: Config) -> None:
    """Check a backup whole, then write it into the configured store. Raises StoreError."""
    folder = config.state_dir
    if folder.exists() and folder.stat().st_uid != os.geteuid():
        raise BackupError(f"run the import as the owner of {folder}, or odysseyd could not use the files that it makes")
    backup = read(path.absolute())
    async with contextlib.AsyncExitStack() as stack:
        store = make_store(config)
        stack.push_async_callback(store.close)
        await store.open()
        await restore(store, backup, config.cluster, config.name, 2 * (config.store.lease + config.store.timeout))
        try:
            await Witness(config, store).imported(noted(config.pki_dir).former)
        except (OSError, ValueError, StoreError) as error:
            _log.warning("the import is not signed, so other orchestrators may report a damaged audit log: %s", error)
    contents = backup.contents
    print(
        f"imported the backup of {backup.time[:19]}Z: {len(contents.documents)} documents, {len(contents.events)} "
        f"events, {len(backup.audit)} audit records; start odysseyd, then: odysseyctl store compare"
    )
