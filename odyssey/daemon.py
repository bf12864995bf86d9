# SPDX-License-Identifier: AGPL-3.0-or-later
"""The life of odysseyd, from its start to its stop."""

from __future__ import annotations

import argparse
import contextlib
import functools
import logging
from collections.abc import AsyncIterator
from pathlib import Path

from odyssey.api.export import Export
from odyssey.config import Config
from odyssey.importing import import_file
from odyssey.leader import Leader
from odyssey.process import Process, spawn
from odyssey.security.ca import CaError
from odyssey.security.revocation import Revocations
from odyssey.state.sqlite import SqliteStore
from odyssey.state.store import Holder, LeaseHeldError, StoreError, StoreUnusableError
from rdmp import daemon
from rdmp.certificates import OwnCertificate
from rdmp.enrolment import own_identity, pki_files
from rdmp.hub import Hub
from rdmp.metrics_server import serving
from rdmp.process import notify, stop_signal
from rdmp.settings import ConfigError
from rdmp.tuning import collect_rarely

_log = logging.getLogger("odysseyd")


def main() -> None:
    """Entry point of `odysseyd`."""
    unusable = (StoreUnusableError, LeaseHeldError, CaError)
    parser = argparse.ArgumentParser(prog="odysseyd", description="Odyssey's orchestrator daemon.")
    daemon.config_option(parser, Config)
    parser.add_argument("--import", dest="file", type=Path, help="write this backup into the empty store, and end")
    given = parser.parse_args()
    with daemon.exits("odysseyd", unusable, (StoreError,)):
        daemon.start(given.config, Config, _run if given.file is None else functools.partial(import_file, given.file))


async def _run(config: Config) -> None:
    collect_rarely()
    stop = stop_signal()
    async with running(config):
        _log.info("ready; %s", config.socket)
        notify("READY=1")
        await stop.wait()
        notify("STOPPING=1")


@contextlib.asynccontextmanager
async def running(config: Config) -> AsyncIterator[Hub]:
    """The whole daemon, from the moment it serves to the moment it has stopped."""
    if config.tls_listen is not None:
        proven = own_identity(config.pki_dir, "orchestrator")
        if proven.cluster != config.cluster:
            what = f"found {config.cluster!r}; the certificate in pki_dir is of {proven}"
            raise ConfigError(f"[odysseyd] cluster: {what}")
    async with contextlib.AsyncExitStack() as stack:
        store = SqliteStore(config.state_dir)
        await store.open()
        stack.push_async_callback(store.close)
        process = Process(config, store, Revocations(store))
        await _equip(process, stack)
        leader = Leader(process, await store.acquire(Holder(config.name)))
        await leader.start(stack)
        yield leader.hub


async def _equip(process: Process, stack: contextlib.AsyncExitStack) -> None:
    """Start what leader and standby have alike; the store is open."""
    config = process.config
    process.parts.append(Export(process.store, config.cluster))
    spawn(stack, process.backups.run)
    await process.revocations.load()
    spawn(stack, process.revocations.follow)
    metrics = serving(config, process.figures, process.posts, process.revocations)
    process.contexts.extend(await stack.enter_async_context(metrics))
    spawn(stack, OwnCertificate(pki_files(config.pki_dir), process.contexts).watch)


if __name__ == "__main__":
    main()
