# SPDX-License-Identifier: AGPL-3.0-or-later
"""The configuration files of all daemons follow the same rules, and docs/configuration.md explains every setting."""

from __future__ import annotations

import re
import tomllib
from dataclasses import fields, is_dataclass, replace
from pathlib import Path
from typing import Any

import pytest

import agents.config
import controller.config
import controller.netconf.config
import names.config
import odyssey.config
import web.config
from odyssey.machine.daemons import DAEMONS
from rdmp.settings import ConfigError, Settings, load
from tests.imports import ROOT

MEMBER = 'orchestrators = ["tls:192.0.2.1:7420"]\n'
REQUIRED: dict[type[Settings], str] = {
    odyssey.config.Config: 'cluster = "lab"\nstate_dir = "/s"\npki_dir = "/p"\n',
    agents.config.Config: MEMBER,
    controller.config.Config: MEMBER,
    controller.netconf.config.Config: MEMBER,
    names.config.Config: MEMBER,
    web.config.Config: MEMBER,
}
EACH = pytest.mark.parametrize("kind", REQUIRED, ids=lambda kind: kind.NAME)


def read(folder: Path, kind: type[Settings], text: str) -> Any:
    """Read a file that has all that is required, and more."""
    file = folder / f"{kind.NAME}.toml"
    file.write_text(f"[{kind.NAME}]\n{REQUIRED[kind]}{text}", encoding="utf-8", errors="surrogateescape")
    return load(file, kind)


def test_every_daemon_is_tried_here() -> None:
    assert {kind.NAME for kind in REQUIRED} == {daemon.table for daemon in DAEMONS.values()}


@EACH
def test_the_log_level_may_be_written_in_small_letters(kind: type[Settings], tmp_path: Path) -> None:
    assert read(tmp_path, kind, 'log_level = "debug"\n').log_level == "DEBUG"


@EACH
def test_limits_of_the_protocol_are_set_in_a_table_of_their_own(kind: type[Settings], tmp_path: Path) -> None:
    limits = read(tmp_path, kind, "[rdmp]\nheartbeat = 1\ncalls_per_peer = 3\n").rdmp
    assert (limits.heartbeat, limits.calls_per_peer) == (1.0, 3) and isinstance(limits.heartbeat, float)
    assert read(tmp_path, kind, "[rdmp]\n") == read(tmp_path, kind, "")


@EACH
@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("[odysee]\n", r"unknown table \[odysee\]; known are {name}, rdmp"),
        ("speed = 3\n", r"\[{name}\] unknown key speed; known are state_dir, pki_dir, log_level"),
        ('log_level = "loud"\n', r"\[{name}\] log_level: found 'loud', must be one of DEBUG, INFO, WARNING, ERROR"),
        ("log_level = 1\n", r"\[{name}\] log_level: found 1, must be one of DEBUG"),
        ("[rdmp]\nwarp = 9\n", r"\[rdmp\] unknown key warp; known are max_message_bytes"),
        ("[rdmp]\nheartbeat = 0\n", r"\[rdmp\] heartbeat: found 0, must be a number above 0"),
        ("[rdmp]\nheartbeat = '1'\n", r"\[rdmp\] heartbeat: found '1', must be a number above 0"),
        ("[rdmp]\nheartbeat = nan\n", r"\[rdmp\] heartbeat: found nan, must be a number above 0"),
        ("[rdmp]\ncalls_per_peer = 1.5\n", r"\[rdmp\] calls_per_peer: found 1.5, must be a whole number above 0"),
        ("[rdmp]\ncalls_per_peer = true\n", r"\[rdmp\] calls_per_peer: found True, must be a whole number above 0"),
        ("# f\udcfcr alle\n", r"cannot be read: line \d is no UTF-8 text; save the file as UTF-8"),
        ("[rdmp\n", "cannot be read: "),
    ],
)
def test_what_is_wrong_is_named(kind: type[Settings], text: str, told: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=rf"/{kind.NAME}\.toml: " + told.replace("{name}", kind.NAME)):
        read(tmp_path, kind, text)


@EACH
def test_what_is_missing_is_named(kind: type[Settings], tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"none\.toml: cannot be read: "):
        load(tmp_path / "none.toml", kind)
    file = tmp_path / "bad.toml"
    file.write_text(f"{kind.NAME} = 1\n")
    with pytest.raises(ConfigError, match=f"bad.toml: cannot be read: {kind.NAME} must be a table"):
        load(file, kind)
    for key in re.findall(r"^\w+", REQUIRED[kind], re.MULTILINE):
        file.write_text(f"[{kind.NAME}]\n" + re.sub(rf"^{key} = .*\n", "", REQUIRED[kind], flags=re.MULTILINE))
        with pytest.raises(ConfigError, match=rf"bad.toml: \[{kind.NAME}\] {key} is required: "):
            load(file, kind)


@EACH
def test_the_documentation_explains_every_setting_and_names_its_default(kind: type[Settings], tmp_path: Path) -> None:
    text = (ROOT / "docs/configuration.md").read_text(encoding="utf-8")
    example = next(part for part in re.findall(r"```toml\n(.*?)```", text, re.DOTALL) if f"[{kind.NAME}]" in part)
    (tmp_path / "example.toml").write_text(example, encoding="utf-8")
    shown, document, defaults = load(tmp_path / "example.toml", kind), tomllib.loads(example), read(tmp_path, kind, "")
    for item in fields(kind):
        default = getattr(defaults, item.name)
        table = item.metadata.get("table", item.name) if is_dataclass(default) else kind.NAME
        if item.name == "rdmp":  # docs/rdmp.md explains its keys
            continue
        if is_dataclass(default):
            assert {one.name for one in fields(default)} == set(document[table])
            without = [one.name for one in fields(default) if getattr(default, one.name) is None]
            default = replace(default, **{name: getattr(getattr(shown, item.name), name) for name in without})  # type: ignore[type-var]
        else:
            assert item.name in (document if item.name == "roles" else document[table])
        if default and f"{item.name} =" not in REQUIRED[kind]:
            assert getattr(shown, item.name) == default
