# SPDX-License-Identifier: AGPL-3.0-or-later
"""Text of containers, hosts and peers, made harmless for terminals and logs."""

from __future__ import annotations

import re
import unicodedata

# Control sequences and strings of ECMA-48 (8.3), with which programs colour text, name windows and move the cursor.
_SEQUENCE = re.compile(
    r"(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]|(?:\x1b[]PX^_]|[\x90\x98\x9d-\x9f])[^\x07\x1b\x9c]*(?:\x07|\x1b\\|\x9c)"
)
_LINE_END = re.compile(r"\r\n?")


def harmless(text: str) -> str:
    """Return `text` without what steers a terminal; line ends and tabs stay.

    Out go escape sequences, control characters, and invisible ones such as those that turn the direction of writing.
    """
    if text.isascii() and text.isprintable():
        return text
    text = _LINE_END.sub("\n", _SEQUENCE.sub("", text))
    return "".join(char for char in text if char in "\n\t" or is_visible(char))


def is_visible(char: str) -> bool:
    """Tell whether a character does nothing but show itself."""
    return unicodedata.category(char) not in {"Cc", "Cf", "Cs"}


def clean(text: str) -> str:
    """`text` as one line that does nothing to the terminal, whoever sent it."""
    return harmless(text).replace("\n", " ").replace("\t", " ")
