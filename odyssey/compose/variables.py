# SPDX-License-Identifier: AGPL-3.0-or-later
"""Variables in compose files (``${NAME:-default}``) and the files that set them (``.env``, ``env_file``)."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from odyssey.compose.errors import ComposeError, Place

Variables = Mapping[str, str]
Missing = Callable[[str], None]
"""Is told the name of a variable that nobody set, and that has no default; "" where it may be part of a password."""
Unset = set[tuple[str, Place]]
"""Such names, and where each stands."""

LONGEST, DEEPEST = 1 << 20, 32
"""Characters of a value, and braces inside each other: a few lines could ask for all memory."""

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_BEFORE_A_NAME = frozenset(["", *" \t\n\"'`(=:/@,.-_"])
"""What parts the words of a command, a path or an address. Behind anything else a ``$`` is likely of a password."""
_OPERATOR = re.compile(r":?[-+?]")
_KEY = re.compile(r"(?:export[ \t]+)?([\w.\-\[\]]+)[ \t]*(?:([=:])|(?=\r?\n|#|\Z))", re.ASCII)
_ESCAPE = re.compile(r'\\(?:([abfnrtv"\\])|0([0-7]{0,3}))')
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", '"': '"', "\\": "\\"}


def substituted(text: str, variables: Variables, missing: Missing = lambda _: None) -> str:
    """`text` with its variables, as a shell does it, and ``$$`` as a dollar sign. Raises ValueError."""
    parts, at = [], 0
    while (dollar := text.find("$", at)) >= 0:
        parts.append(text[at:dollar])
        after = text[dollar + 1 : dollar + 2]
        if after == "$":
            parts.append("$")
            at = dollar + 2
        elif after == "{":
            end = _closing(text, dollar + 1)
            parts.append(_braced(text[dollar + 2 : end], variables, missing))
            at = end + 1
        elif name := _NAME.match(text, dollar + 1):
            meant = name[0].isupper() and text[dollar - 1 : dollar] in _BEFORE_A_NAME
            parts.append(_value(name[0], variables, missing if meant else lambda _: missing("")))
            at = name.end()
        else:  # a dollar sign before anything else is one
            parts.append("$")
            at = dollar + 1
    if sum(map(len, parts)) > LONGEST:
        raise ValueError(f"with its variables the value has more than {LONGEST} characters")
    return "".join([*parts, text[at:]])


def _closing(text: str, start: int) -> int:
    """Where the brace at `start` is closed; braces of variables inside count."""
    depth = 0
    for at in range(start, len(text)):
        depth += (text[at] == "{") - (text[at] == "}")
        if depth > DEEPEST:
            raise ValueError(f"variables are nested more than {DEEPEST} deep")
        if depth == 0:
            return at
    raise ValueError("a ${ has no closing brace; a dollar sign itself is written $$")


def _braced(inner: str, variables: Variables, missing: Missing) -> str:
    name = _NAME.match(inner)
    operator = _OPERATOR.match(inner, name.end()) if name else None
    if name is None or (operator is None and name.end() < len(inner)):
        raise ValueError("what stands in ${...} is no variable; a dollar sign itself is written $$")
    if operator is None:
        return _value(name[0], variables, missing)
    value, rest = variables.get(name[0]), inner[operator.end() :]
    there = value is not None and (value != "" or not operator[0].startswith(":"))
    match operator[0][-1]:
        case "-":
            return value or "" if there else substituted(rest, variables, missing)
        case "+":
            return substituted(rest, variables, missing) if there else ""
    if not there:
        reason = substituted(rest, variables, missing)
        raise ValueError(f"the variable {name[0]} has to be set" + (f": {reason}" if reason else ""))
    return value or ""


def _value(name: str, variables: Variables, missing: Missing) -> str:
    if name not in variables:
        missing(name)
    return variables.get(name, "")


def noting(unset: Unset, place: Place) -> Missing:
    """What adds to `unset` the variables that are missed at one place."""
    return lambda name: unset.add((name, place))


def environment_file(text: str, file: str, outer: Variables, unset: Unset, *, raw: bool = False) -> dict[str, str]:
    """The variables that a file such as ``.env`` sets. Raises ComposeError.

    `outer` are those around it, which also give names without a value theirs. In a `raw` file nothing is interpreted.
    """
    found: dict[str, str] = {}
    text, at = text.removeprefix("\ufeff").replace("\r\n", "\n"), 0
    while at < len(text):
        if text[at].isspace():
            at += 1
            continue
        end = text.find("\n", at)
        end = len(text) if end < 0 else end
        if text[at] == "#":
            at = end
            continue
        place = Place(file, text.count("\n", 0, at) + 1)
        key = _KEY.match(text, at)
        if key is None:
            raise ComposeError((place, f"expected NAME=VALUE, found {text[at:end][:60]!r}"))
        if raw:
            found[key[1]] = text[key.end() : end]
        elif key[2] is None:
            found |= {key[1]: outer[key[1]]} if key[1] in outer else {}
        else:
            try:
                found[key[1]], end = _assigned(text, key.end(), {**found, **outer}, noting(unset, place))
            except ValueError as error:
                raise ComposeError((place, str(error))) from error
        at = end
    return found


def _assigned(text: str, at: int, variables: Variables, missing: Missing) -> tuple[str, int]:
    """The value that begins at `at`, and where it ends."""
    while text[at : at + 1] in (" ", "\t"):
        at += 1
    quote = text[at : at + 1]
    if quote not in ("'", '"') or not quote:
        end = text.find("\n", at)
        end = len(text) if end < 0 else end
        return substituted(re.split(r"(?:^|\s)#", text[at:end])[0].rstrip(), variables, missing), end
    quoted = re.compile(rf"{quote}((?:\\.|[^\\{quote}])*){quote}", re.DOTALL).match(text, at)
    if quoted is None:
        raise ValueError(f"the value has no closing {quote}")
    if quote == "'":
        return quoted[1].replace("\\'", "'"), quoted.end()
    value = re.sub(r"\\\$", "$$", quoted[1])
    return substituted(_ESCAPE.sub(_unescaped, value), variables, missing), quoted.end()


def _unescaped(match: re.Match[str]) -> str:
    return _ESCAPED[match[1]] if match[1] else chr(int(match[2] or "0", 8))
