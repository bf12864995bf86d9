# SPDX-License-Identifier: AGPL-3.0-or-later
"""YAML as Compose reads it: values with their lines.

Compose follows the core schema of YAML 1.2, where ``yes`` is a text and ``22:22`` is no number, and keeps the merge key
``<<`` and octal ``010`` of YAML 1.1. PyYAML gives the syntax tree; what a plain scalar means is decided here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import yaml

from odyssey.compose.errors import ComposeError, Place

NODES_LIMIT = 200_000
"""Values of one file: aliases can make a small text large without end."""

Path = tuple[str | int, ...]

_NULL = re.compile(r"~|null|Null|NULL|")
_TRUE, _FALSE = re.compile(r"true|True|TRUE"), re.compile(r"false|False|FALSE")
_INTEGER = re.compile(r"[-+]?(0b[01_]+|0o?[0-7_]+|0x[0-9a-fA-F_]+|0|[1-9][0-9_]*)")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
_TEXT = "tag:yaml.org,2002:str"
_RESET = "!reset"


@dataclass(frozen=True, slots=True)
class Tree:
    """A document of a file: its value, the line of each path in it, and what it takes out of files before it."""

    file: str
    value: Any
    lines: dict[Path, int] = field(default_factory=dict)
    cleared: list[Path] = field(default_factory=list)
    """Paths with the tag ``!reset`` or ``!override``. What has the first is no part of `value`."""

    def place(self, path: Path) -> Place:
        """The line of a path, or of the nearest thing around it."""
        while path and path not in self.lines:
            path = path[:-1]
        return Place(self.file, self.lines.get(path, 1))


def parse(text: str, file: str) -> list[Tree]:
    """Every YAML document of a file; `file` is what errors call it. Raises ComposeError."""
    try:
        return [_Reader(file).tree(node) for node in yaml.compose_all(text, Loader=yaml.SafeLoader)]
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        where = Place(file, mark.line + 1 if mark else 1)
        said = ", ".join(part for part in (error.context, error.problem) if part)
        raise ComposeError((where, f"is no YAML: {said}")) from error
    except ComposeError:
        raise
    except (yaml.YAMLError, ValueError) as error:  # the second: a number of thousands of digits
        raise ComposeError((Place(file), f"is no YAML: {error}")) from error
    except RecursionError as error:
        raise ComposeError((Place(file), "is nested too deeply")) from error


class _Reader:
    """Makes values of one document's nodes."""

    def __init__(self, file: str) -> None:
        self._file = file
        self._seen = 0
        self._open: set[int] = set()

    def tree(self, node: yaml.Node) -> Tree:
        """The document below its root node."""
        tree = Tree(self._file, None)
        value = self._value(node, (), tree)
        return Tree(self._file, value, tree.lines, tree.cleared)

    def _value(self, node: yaml.Node, path: Path, tree: Tree) -> Any:
        line = node.start_mark.line + 1
        tree.lines.setdefault(path, line)
        self._seen += 1
        if self._seen > NODES_LIMIT:
            raise ComposeError((Place(self._file, line), f"has more than {NODES_LIMIT} values with its aliases"))
        if node.tag in (_RESET, "!override"):
            tree.cleared.append(path)
        if isinstance(node, yaml.ScalarNode):
            return _scalar(node)
        if id(node) in self._open:
            raise ComposeError((Place(self._file, line), "an anchor contains itself"))
        self._open.add(id(node))
        value: Any
        if isinstance(node, yaml.SequenceNode):
            items = (item for item in node.value if item.tag != _RESET)
            value = [self._value(item, (*path, index), tree) for index, item in enumerate(items)]
        else:
            value = self._mapping(node, path, tree)
        self._open.discard(id(node))
        return value

    def _mapping(self, node: yaml.Node, path: Path, tree: Tree) -> dict[str, Any]:
        found: dict[str, Any] = {}
        merged: list[yaml.Node] = []
        for key, value in node.value:
            line = key.start_mark.line + 1
            if not isinstance(key, yaml.ScalarNode):
                raise ComposeError((Place(self._file, line), "a key has to be a text"))
            if key.value == "<<" and key.style is None:
                merged += value.value if isinstance(value, yaml.SequenceNode) else [value]
                continue
            if key.value in found:
                raise ComposeError((Place(self._file, line), f"the key {key.value!r} stands twice"))
            tree.lines[*path, key.value] = line
            said = self._value(value, (*path, key.value), tree)
            if value.tag != _RESET:
                found[key.value] = said
        for other in merged:
            found = dict(self._inherited(other, path, tree, found)) | found
        return found

    def _inherited(self, node: yaml.Node, path: Path, tree: Tree, own: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        """What a merge key brings (https://yaml.org/type/merge.html): whatever is not said here."""
        line = node.start_mark.line + 1
        if not isinstance(node, yaml.MappingNode):
            raise ComposeError((Place(self._file, line), "<< takes a mapping, or a list of mappings"))
        other = Tree(self._file, None)
        for key, value in self._value(node, path, other).items():
            if key not in own:
                yield key, value
                inner = (*path, key)
                tree.lines.update({at: number for at, number in other.lines.items() if at[: len(inner)] == inner})
        tree.cleared.extend(other.cleared)


def _scalar(node: yaml.ScalarNode) -> Any:
    text: str = node.value
    if node.style is not None or (node.tag == _TEXT and not _FLOAT.fullmatch(text) and not text.startswith("0o")):
        return text
    if _NULL.fullmatch(text):
        return None
    if _TRUE.fullmatch(text) or _FALSE.fullmatch(text):
        return text.lower() == "true"
    if _INTEGER.fullmatch(text):
        digits = text.replace("_", "")
        octal = re.fullmatch(r"([-+]?)0([0-7]+)", digits)
        return int(f"{octal[1]}0o{octal[2]}" if octal else digits, 0)
    return float(text) if _FLOAT.fullmatch(text) else text
