# SPDX-License-Identifier: AGPL-3.0-or-later
"""Commands, logs and files of nodes on a real engine, through a real hub."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import os
import signal
import tarfile
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from agents.docker.gonelogs import frames
from agents.docker.processes import Process
from agents.driver import NodeError
from rdmp.hub import Hub
from rdmp.rpc import PeerAbsent, RpcError
from rdmp.streams import OpenedStream
from tests.integration.agent_support import Agent, DockerHost, neighbours, node_spec, operation, running_agent
from tests.integration.rdmp_support import Cluster, Pki, running
from tests.waiting import PATIENCE, until

pytest_plugins = ["tests.integration.agent_fixtures"]
NODE = "shop-app-1"


@pytest.fixture
async def hub(agent: Agent, tmp_path: Path) -> AsyncIterator[Hub]:
    """A hub to which the agent is connected, with one node that prints and waits."""
    cluster = Cluster(tmp_path, Pki(tmp_path / "pki"))
    program = "echo one; echo two >&2; echo three; exec tail -f /dev/null"
    async with cluster.hub() as (made, port):
        files = cluster.pki.issue("agent", "h1")
        async with running(agent.participant, tmp_path / "journal", files, [port]):
            await agent.add("t1", node_spec(command=["sh", "-c", program], health=None))
            yield made


async def output(stream: OpenedStream) -> bytes:
    """All that comes until the end."""
    raw = bytearray()
    while data := await stream.read():
        raw += data
    return bytes(raw)


def texts(raw: bytes) -> list[tuple[int, bytes]]:
    """Frames as (1 or 2, bytes)."""
    return [(frame[0], frame[8:]) for frame in frames(raw)]


async def execute(hub: Hub, *command: str, **more: Any) -> tuple[list[tuple[int, bytes]], Mapping[str, Any]]:
    async with hub.stream("h1", "exec", {"node": NODE, "command": list(command), **more}) as stream:
        return texts(await output(stream)), await stream.result()


async def test_a_command_has_its_output_its_errors_and_its_code(hub: Hub) -> None:
    found, result = await execute(hub, "sh", "-c", "echo out; sleep 0.1; echo err >&2; exit 7")
    assert found == [(1, b"out\n"), (2, b"err\n")] and result == {"code": 7}
    found, _ = await execute(
        hub, "sh", "-c", "echo $LANG $(pwd) $(id -u)", environment={"LANG": "C"}, workingDirectory="/etc", user="7:8"
    )
    assert found == [(1, b"C /etc 7\n")]


async def test_what_cannot_be_run_has_the_codes_of_a_shell(hub: Hub) -> None:
    assert await execute(hub, "nothing", terminal=True) == (
        [], {"code": 127, "why": 'exec: "nothing": executable file not found in $PATH'}
    )  # fmt: skip
    whys = ('exec: "/etc": permission denied', 'exec: "/etc": is a directory: permission denied')  # by version of runc
    assert await execute(hub, "/etc") in [([], {"code": 126, "why": why}) for why in whys]
    unknown = "unable to find user nobody-here: no matching entries in passwd file"
    try:
        assert (await execute(hub, "ls", user="nobody-here"))[1] == {"code": 126, "why": unknown}
    except RpcError as error:  # Docker 28 refuses before there is a command
        if unknown not in error.message:
            raise
    with pytest.raises(RpcError, match="shop-app-9 is not on this host"):
        await hub.stream("h1", "exec", {"node": "shop-app-9", "command": ["ls"]}).result()


async def test_a_node_that_sleeps_runs_commands_as_its_program_would_have_been(hub: Hub, agent: Agent) -> None:
    file, health = neighbours("shop-app-run-x", 1), {"type": "task", "deadline": 60}
    spec = node_spec(9, node="shop-app-run-x", neighbours=file, idle=True, health=health)
    spec["container"] = {"entrypoint": ["sh", "-c", 'echo "$0" "$@"; exec "$@"', "begun by"]}
    preparing = asyncio.create_task(agent.participant.prepare(agent.transaction("t2", operation(start=[spec]))))
    params = {"node": "shop-app-run-x", "command": ["sh", "-c", "exit 4"], "alone": True}
    async with hub.stream("h1", "exec", params) as stream:
        assert texts(await output(stream)) == [(1, b"begun by sh -c exit 4\n")]
        assert await stream.result() == {"code": 4}
    async with hub.stream("h1", "exec", {**params, "command": ["-c", "exit 5"], "entrypoint": "sh"}) as stream:
        assert await stream.result() == {"code": 5}
    assert not preparing.done()
    preparing.cancel()
    await asyncio.wait([preparing])
    await agent.participant.abort(agent.transaction("t2", operation(start=[spec])))


async def test_a_command_reads_what_it_is_sent_to_the_end(hub: Hub) -> None:
    sent = os.urandom(3_000_000)
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["cat"], "input": True}) as stream:

        async def send() -> None:
            await stream.write(sent)
            stream.end()

        sending = asyncio.create_task(send())
        found = texts(await output(stream))
        await sending
        assert b"".join(text for _, text in found) == sent and await stream.result() == {"code": 0}


async def test_a_terminal_has_a_size_and_a_hangup(hub: Hub, host: DockerHost) -> None:
    params = {"node": NODE, "command": ["sh"], "terminal": True, "input": True}
    async with hub.stream("h1", "exec", params) as stream:
        seen = b""

        async def until_seen(text: bytes) -> None:
            nonlocal seen
            while text not in seen:
                seen += await asyncio.wait_for(stream.read(), 10)

        stream.tell({"rows": 33, "columns": 44})
        await stream.write(b"until stty size | grep 33; do sleep 0.1; done\n")
        await until_seen(b"33 44")
        await stream.write(b"sleep 987 & echo bega$((1))n; cat\n")
        await until_seen(b"bega1n")
        assert "sleep 987" in processes(host)
    await until(lambda: "sleep 987" not in processes(host) and "cat" not in processes(host))


def processes(host: DockerHost) -> list[str]:
    """The commands that run in the node."""
    return [row[-1] for row in host.client.top(NODE, "-o pid,args")["Processes"]]


async def test_a_signal_reaches_all_that_a_command_started(hub: Hub, host: DockerHost) -> None:
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["sh", "-c", "sleep 986; exit 3"]}) as stream:
        await until(lambda: "sleep 986" in processes(host))
        stream.tell({"signal": "INT"})
        assert (await asyncio.wait_for(stream.result(), 10))["code"] == 130
    assert "sleep 986" not in processes(host)


async def test_who_leaves_ends_the_command_whatever_it_does(hub: Hub, host: DockerHost) -> None:
    for script in ("sleep 985", "trap '' HUP; sleep 985; sleep 985", "yes", "sleep 985 | cat"):
        before = len(processes(host))
        async with hub.stream("h1", "exec", {"node": NODE, "command": ["sh", "-c", script]}):
            await until(lambda: len(processes(host)) > before)  # noqa: B023 awaited before the next turn
        await until(lambda: len(processes(host)) == before)  # noqa: B023


async def test_input_that_breaks_off_does_not_seem_whole(hub: Hub, host: DockerHost) -> None:
    """At the end of its input psql runs half a statement, and commits."""
    reader = "{ echo reads; read line; : > /dev/shm/committed; }"
    before = len(processes(host))
    for script in (reader, f"cat | {reader}"):
        async with hub.stream("h1", "exec", {"node": NODE, "command": ["sh", "-c", script], "input": True}) as stream:
            await stream.read()
        await until(lambda: len(processes(host)) == before)
        assert await execute(hub, "ls", "/dev/shm") == ([], {"code": 0}), script


async def test_a_command_whose_output_nobody_reads_can_tidy_up(hub: Hub, host: DockerHost, agent: Agent) -> None:
    """Nor is it stopped for that: su would stop itself in turn, and stay so."""
    agent.driver._commands._grace = 10
    tidy = "head -c 9000000 /dev/zero; : > /dev/shm/tidy; exit"
    script = f"trap ': > /dev/shm/stopped' CONT; trap 'hung=1' HUP; echo; until [ $hung ]; do sleep 0.1; done; {tidy}"
    before = len(processes(host))
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["sh", "-c", script]}) as stream:
        await stream.read()
    await until(lambda: len(processes(host)) == before)
    assert await execute(hub, "ls", "/dev/shm") == ([(1, b"tidy\n")], {"code": 0})


async def test_an_agent_that_was_killed_ends_later_what_it_left(hub: Hub, host: DockerHost, agent: Agent) -> None:
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["sleep", "984"]}) as stream:
        folder = agent.folder / "state/commands"
        await until(lambda: folder.exists() and any(path.stat().st_size for path in folder.iterdir()))
        (note,) = folder.iterdir()
        left = note.read_bytes()
        assert Process(**json.loads(left)).runs
        async with running_agent(host, agent.folder) as second:  # as if the first had been killed
            await second.driver.tidy()
        assert await asyncio.wait_for(stream.result(), 10) == {"code": 129}
    await until(lambda: list(folder.iterdir()) == [])


async def test_an_agent_that_tidies_once_more_ends_no_command_of_its_own(hub: Hub, agent: Agent) -> None:
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["sleep", "1"]}) as stream:
        folder = agent.folder / "state/commands"
        await until(lambda: folder.exists() and any(path.stat().st_size for path in folder.iterdir()))
        agent.driver._tidied = False  # as if something had kept it from that before
        await agent.driver.tidy()
        assert await asyncio.wait_for(stream.result(), 10) == {"code": 0}


async def test_a_command_runs_where_nothing_can_be_written(hub: Hub, agent: Agent) -> None:
    (agent.folder / "state/commands").write_text("in place of a folder")
    assert await execute(hub, "sh", "-c", "sleep 0.2; exit 5") == ([], {"code": 5})


async def test_a_node_that_ends_below_a_command_is_named(hub: Hub, host: DockerHost) -> None:
    async with hub.stream("h1", "exec", {"node": NODE, "command": ["sleep", "983"]}) as stream:
        await until(lambda: "sleep 983" in processes(host))
        os.kill(host.pid(NODE), signal.SIGKILL)
        assert await asyncio.wait_for(stream.result(), 10) == {"code": 137, "why": "its container ended"}


async def test_an_agent_that_leaves_ends_its_commands(hub: Hub, host: DockerHost, agent: Agent, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "second", Pki(tmp_path / "second"))
    async with cluster.hub() as (other, port):
        async with running(agent.participant, tmp_path / "j2", cluster.pki.issue("agent", "h1"), [port]):
            stream = other.stream("h1", "exec", {"node": NODE, "command": ["sleep", "982"]})
            await until(lambda: "sleep 982" in processes(host))
        with pytest.raises(PeerAbsent):
            await stream.result()
        await until(lambda: "sleep 982" not in processes(host))


async def logs(hub: Hub, **params: Any) -> list[bytes]:
    async with hub.stream("h1", "logs", {"node": NODE, **params}) as stream:
        return [text.partition(b" ")[2] for _, text in texts(await output(stream))]


async def test_a_log_has_its_lines_times_and_end(hub: Hub) -> None:
    assert sorted(await logs(hub)) == [b"one\n", b"three\n", b"two\n"]
    assert len(await logs(hub, tail=1)) == 1
    assert await logs(hub, until="2020-01-01T00:00:00.000000000Z") == []
    assert await logs(hub, since="2999-01-01T00:00:00.000000000Z") == []
    # Again and again: nobody tells when the engine has begun to follow.
    prints = {"node": NODE, "command": ["sh", "-c", "while echo four > /proc/1/fd/1; do sleep 0.1; done"]}
    follows = {"node": NODE, "follow": True, "tail": 0}
    async with hub.stream("h1", "logs", follows) as stream, hub.stream("h1", "exec", prints):
        assert (await asyncio.wait_for(stream.read(), 10)).endswith(b" four\n")


async def test_the_last_lines_of_a_node_that_has_gone_are_kept(hub: Hub, agent: Agent) -> None:
    with pytest.raises(RpcError, match="no log of a node"):
        await logs(hub, gone=True)
    await agent.commit(agent.transaction("t2", operation(stop={"nodes": [NODE]})))
    assert sorted(await logs(hub, gone=True)) == [b"one\n", b"three\n", b"two\n"]
    assert len(await logs(hub, gone=True, tail=2)) == 2
    assert len(await logs(hub, gone=True, owner="shop/app")) == 3
    with pytest.raises(RpcError, match="no log of a node"):
        await logs(hub, gone=True, owner="bank/app")
    assert await logs(hub, gone=True, until="2020-01-01T00:00:00.000000000Z") == []


async def test_the_last_lines_of_a_task_are_kept(hub: Hub, agent: Agent) -> None:
    spec = node_spec(9, command=["echo", "migrated"], health={"type": "task", "deadline": 60})
    task = agent.transaction("t2", operation([spec], stop={"nodes": [spec["node"]]}))
    await agent.participant.prepare(task)
    await agent.commit(task)
    assert await logs(hub, node=spec["node"], gone=True) == [b"migrated\n"]


async def test_a_copy_that_nobody_reads_gives_way_to_its_node(hub: Hub, host: DockerHost, agent: Agent) -> None:
    @contextlib.asynccontextmanager
    async def copy(why: str) -> AsyncIterator[None]:
        async with hub.stream("h1", "cp", {"node": NODE, "path": "/big", "to": "here"}) as stream:
            await stream.read()
            yield
            with pytest.raises(RpcError, match=f"cut off: {why}"):
                await asyncio.gather(output(stream), stream.result())

    await execute(hub, "dd", "of=/big", "bs=1M", "seek=200", "count=0")  # zeros look like the end of an archive
    pid = host.pid(NODE)
    async with copy("its program has ended"):
        assert await agent.participant.restorer.look(NODE) is None
        os.kill(pid, signal.SIGKILL)
        async with asyncio.timeout(PATIENCE):
            while await asyncio.to_thread(host.pid, NODE) in (0, pid):
                await asyncio.sleep(0.05)
    async with copy("the node has to stop"):
        await agent.driver.stop(NODE, 0)


async def test_files_go_out_and_in(hub: Hub) -> None:
    async with hub.stream("h1", "cp", {"node": NODE, "path": "/etc", "to": "here"}) as stream:
        with tarfile.open(fileobj=io.BytesIO(await output(stream))) as archive:
            assert "etc/passwd" in archive.getnames()
    with pytest.raises(RpcError, match=r"cannot read /nothing of node shop-app-1: .*nothing"):
        await hub.stream("h1", "cp", {"node": NODE, "path": "/nothing", "to": "here"}).result()

    data = os.urandom(1_500_000)
    for path, expected, name in (("/tmp", "directory", "a"), ("/tmp/b", "nothing", "b"), ("/tmp/b", "file", "b")):
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
        notes: list[Any] = []
        async with hub.stream("h1", "cp", {"node": NODE, "path": path, "to": "node"}) as stream:
            stream.listen(notes.append)
            await stream.write(packed.getvalue())
            stream.end()
            assert await stream.result() == {}
        assert notes == [{"found": expected, "path": path}]
    found, _ = await execute(hub, "wc", "-c", "/tmp/a", "/tmp/b")
    assert found[0][1].split()[:3:2] == [b"1500000", b"1500000"]
    with pytest.raises(RpcError, match="there is no directory /none in node shop-app-1"):
        async with hub.stream("h1", "cp", {"node": NODE, "path": "/none/x", "to": "node"}) as stream:
            stream.end()
            await stream.result()


async def test_a_copy_into_a_node_that_goes_meanwhile_says_so(hub: Hub, agent: Agent) -> None:
    async def archive() -> AsyncIterator[bytes]:
        member = tarfile.TarInfo("big")
        member.size = 8 << 20
        yield member.tobuf() + bytes(member.size)
        await agent.commit(agent.transaction("t2", operation(stop={"nodes": [NODE]})))

    with pytest.raises(NodeError, match="was replaced or removed meanwhile"):
        await agent.driver.inside.unpack(NODE, "/tmp", archive())
