# SPDX-License-Identifier: AGPL-3.0-or-later
"""The local libvirt, by virsh(1). Everything raises MachineError."""

from __future__ import annotations

from collections.abc import Mapping

from agents.libvirt.domain import Identity, marked
from agents.libvirt.programs import MachineError, run
from agents.libvirt.settings import Libvirt

_STATES = "list --uuid --state-running; echo paused; list --uuid --state-paused --state-other"


class Virsh:
    """What changes a domain names it by its UUID, and so never meets somebody else's."""

    def __init__(self, settings: Libvirt) -> None:
        self._settings = settings

    async def __call__(self, *words: str, given: str = "", timeout: float | None = None) -> str:
        """Run one command; `given` is its /dev/stdin."""
        start, called = ("virsh", "--quiet", "--connect", self._settings.uri), f"virsh {words[0].split()[0]}"
        return await run(*start, *words, given=given, called=called, timeout=timeout or self._settings.call_timeout)

    async def active(self) -> Mapping[str, str]:
        """`running` or `paused` by UUID, of all domains that are not off. No QEMU is asked, for one may hang."""
        running, _, paused = (await self(_STATES)).partition("paused")
        return dict.fromkeys(running.split(), "running") | dict.fromkeys(paused.split(), "paused")

    async def holder(self, who: Identity) -> Identity | str | None:
        """Who has the name of this machine's domain: that machine by any transaction, a stranger's name, or None."""
        if who.domain not in (await self("list", "--all", "--name")).splitlines():
            return None
        found = marked(await self("dumpxml", who.domain))
        return found if found is not None and (found.cluster, found.name) == (who.cluster, who.name) else who.domain

    async def erase(self, who: Identity) -> None:
        """End a domain at once and forget it. In this order a start that libvirtd is still at cannot outlast it."""
        failures = []
        for words in (("undefine", "--managed-save", "--snapshots-metadata"), ("destroy",)):
            if who.uuid not in await self("list", "--all", "--uuid"):
                return
            try:
                await self(*words, who.uuid)
            except MachineError as error:  # it may have been so already
                failures.append(str(error))
        if who.uuid in await self("list", "--all", "--uuid"):
            raise MachineError("; ".join(failures) or f"libvirt still has the domain {who.domain}")
