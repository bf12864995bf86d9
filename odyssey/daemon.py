# SPDX-License-Identifier: AGPL-3.0-or-later
"""odysseyd: puts store, decision log, hub, engine and API together and keeps them running."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from odyssey.api.alarms import Alarms
from odyssey.api.alerts import Alerts
from odyssey.api.bus import Bus
from odyssey.api.cabling import Cabling
from odyssey.api.deciding import Deciding
from odyssey.api.events import EventQueries
from odyssey.api.fabric import Fabric
from odyssey.api.figures import Figures
from odyssey.api.forwarding import forwarding
from odyssey.api.handler import Api, Joining, ServiceCalls
from odyssey.api.images import Images as ImageQueries
from odyssey.api.inside import Inside
from odyssey.api.queries import Queries
from odyssey.api.roles import AccessRole, roles_from_documents
from odyssey.api.runs import Runs
from odyssey.api.scaling import Scaling
from odyssey.api.scaling_events import ScalingEvents
from odyssey.api.secrets import Secrets
from odyssey.api.volumes import Volumes
from odyssey.config import Config
from odyssey.orchestrator.calls import CallBook
from odyssey.orchestrator.certificates import Certificates
from odyssey.orchestrator.couriers import Couriers
from odyssey.orchestrator.decider import Decider
from odyssey.orchestrator.engine import Engine
from odyssey.orchestrator.images import Images
from odyssey.orchestrator.leadership import Leadership
from odyssey.orchestrator.questions import Questions
from odyssey.orchestrator.scaler import Scaler
from odyssey.orchestrator.steps import StepRunner
from odyssey.security.ca import CaError, CertificateAuthority
from odyssey.security.enrol import EnrolServer, enrol_context
from odyssey.security.tokens import JoinTokens
from odyssey.state.decisions import StoreDecisionLog
from odyssey.state.eventlog import StoreEventLog
from odyssey.state.retention import Retention
from odyssey.state.sqlite import SqliteStore
from odyssey.state.store import Holder, LeaseHeldError, Store, StoreError, StoreUnusableError
from odyssey.state.tokens import TokenStore
from odyssey.state.view import StateView
from rdmp import daemon
from rdmp.certificates import OwnCertificate
from rdmp.enrolment import own_identity, pki_files
from rdmp.hub import Hub
from rdmp.metrics_server import serving
from rdmp.process import notify, stop_signal
from rdmp.settings import ConfigError
from rdmp.tls import Identity
from rdmp.tuning import collect_rarely

_log = logging.getLogger("odysseyd")
Work = Callable[[], Coroutine[Any, Any, None]]


def main() -> None:
    """Entry point of `odysseyd`."""
    unusable = (StoreUnusableError, LeaseHeldError, CaError)
    daemon.main("odysseyd", "Odyssey's orchestrator daemon.", Config, _run, unusable, (StoreError,))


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
        epoch = await store.acquire(Holder(config.name))
        state = await _State.load(store)
        authority = CertificateAuthority.load(config.ca_dir) if config.ca_dir else None
        tokens = JoinTokens(TokenStore(store), config.cluster, authority.fingerprint) if authority else None
        hub, bus, leadership, figures, alerts, works = _assemble(config, state, tokens, epoch)
        stack.push_async_callback(hub.close)
        _log.info("leading %s under epoch %d, state at index %d", config.cluster, epoch, state.view.index)
        await leadership.load()
        await hub.recover()
        for record in state.view.unfinished():
            bus.carry_out(record.id)
        contexts = await _serve(config, hub)
        contexts += await stack.enter_async_context(serving(config, figures.now, {"/alerts": alerts.post}))
        if authority and tokens and config.enrol_listen:
            context = enrol_context(config.pki_dir / "cert.pem", config.pki_dir / "key.pem")
            contexts.append(context)
            enrolment = EnrolServer(authority, tokens, context, report=functools.partial(hub.publish, "peer.joined"))
            await enrolment.serve(*config.enrol_listen)
            stack.push_async_callback(enrolment.close)
        retention = Retention(store, config.limits.events_kept, config.limits.events_max_age)
        own = OwnCertificate(pki_files(config.pki_dir), contexts)
        for work in (retention.run, own.watch, *works):
            stack.callback(asyncio.create_task(work()).cancel)
        yield hub


@dataclass(frozen=True, slots=True)
class _State:
    """What stands in the store, and what keeps it."""

    store: Store
    view: StateView
    decisions: StoreDecisionLog
    events: StoreEventLog
    calls: CallBook

    @classmethod
    async def load(cls, store: Store) -> _State:
        view = StateView()
        state = cls(store, view, StoreDecisionLog(store, view), StoreEventLog(store), CallBook(store))
        await state.decisions.load()
        for call_id in await state.calls.interrupt():
            _log.warning("call %s was cut off by a restart; repeat it with the same id to take it up again", call_id)
        return state


def _assemble(
    config: Config, state: _State, tokens: JoinTokens | None, epoch: int
) -> tuple[Hub, Bus, Leadership, Figures, Alerts, tuple[Work, ...]]:
    """Wire the parts; nothing serves yet. The last ones are what has to run all the time."""
    roles = _roles(config)
    scaling = ScalingEvents(state.view, roles, config.limits.scaling_events)
    api = Api(state.view, roles, scaling)
    identity = Identity(config.cluster, "orchestrator", config.name)
    hub = Hub(identity, state.decisions, state.events, api, epoch, state.view.incarnation, config.rdmp)
    leadership = Leadership(hub, state.store, state.view, state.decisions, config.limits, epoch)
    questions = Questions(hub, config.limits.agent_timeout, leadership.spokesman)
    images = Images(hub, state.view, questions)
    couriers = Couriers(state.view, questions, config.limits.settle_interval)
    runner = StepRunner(hub, questions, leadership, images, couriers, epoch, config.limits.drain_poll)
    engine = Engine(state.view, state.calls, questions, runner, config.limits)
    decider = Decider(
        engine, state.view, questions, hub, leadership, images, couriers, config.limits.settle_interval
    )
    scaler = Scaler(engine, state.view, questions, hub, state.events)
    bus = Bus(epoch, state.view, state.decisions, hub)
    certificates = Certificates(hub, config.pki_dir)
    cabling = Cabling(state.view, questions)
    alarms = Alarms(
        state.view, questions, hub, cabling, bus, certificates, decider, scaler, leadership.status, config.state_dir,
        config.limits.start_grace,
    )  # fmt: skip
    calls = ServiceCalls(engine, roles)
    runs = Runs(engine, hub, config.limits.run_time)
    parts = (
        calls, Secrets(state.view, questions, couriers, calls), Joining(tokens, _address(config.enrol_listen)), alarms,
        bus, cabling,
        Queries(
            config.cluster, epoch, state.view, state.calls, questions, hub, leadership.status, alarms,
            lambda: engine.cut,
        ),
        Fabric(state.view, questions, alarms), Volumes(state.view, questions),
        ImageQueries(state.view, questions, images), EventQueries(state.events),
        Deciding(decider, state.events), Scaling(scaler, decider, questions),
    )  # fmt: skip
    api.open(parts, forwarding(questions), Inside(state.view, state.events, hub, roles, runs, engine.starting))
    works = (decider.run, scaler.run, leadership.run, certificates.watch, couriers.run, images.run)
    return hub, bus, leadership, Figures(state.view, questions, scaling, scaler), Alerts(scaling, hub), works


def _roles(config: Config) -> tuple[AccessRole, ...]:
    try:
        return roles_from_documents(config.roles)
    except ValueError as error:
        raise ConfigError(str(error)) from error


def _address(listen: tuple[str, int] | None) -> str | None:
    return None if listen is None else f"[{listen[0]}]:{listen[1]}" if ":" in listen[0] else f"{listen[0]}:{listen[1]}"


async def _serve(config: Config, hub: Hub) -> list[ssl.SSLContext]:
    """Listen; returns the contexts that show our certificate."""
    config.socket.parent.mkdir(parents=True, exist_ok=True)
    await hub.serve_unix(config.socket)
    if config.tls_listen is None:
        return []
    context = pki_files(config.pki_dir).server_context()
    await hub.serve_tls(*config.tls_listen, context)
    return [context]


if __name__ == "__main__":
    main()
