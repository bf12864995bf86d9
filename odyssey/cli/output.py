# SPDX-License-Identifier: AGPL-3.0-or-later
"""Where a command writes: data on stdout (table or JSON), messages on stderr."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from odyssey.cli.exits import Exit, end
from odyssey.cli.text import cell, clean, columns, json_text
from rdmp.printable import harmless

if TYPE_CHECKING:
    from odyssey.cli.table import Column

TABLE = "table"
WIDE = "wide"
JSON = "json"
FORMS = (TABLE, WIDE, JSON)

STYLES = {"+": "green", "~": "yellow", "-": "red"}


def is_terminal(stream: Any) -> bool:
    """Whether a person looks at `stream` on a terminal that can be redrawn."""
    return bool(stream.isatty()) and os.environ.get("TERM") != "dumb"


def colour_wanted(stream: Any) -> bool:
    """Colour only on a terminal and where NO_COLOR (https://no-color.org) is not set."""
    return is_terminal(stream) and not os.environ.get("NO_COLOR")


class Output:
    """The two streams of one command, in the format that the user chose."""

    def __init__(self, form: str = TABLE) -> None:
        self.form = form

    @property
    def json(self) -> bool:
        """Whether the user wants JSON."""
        return self.form == JSON

    def data(self, value: Any) -> None:
        """The answer of a command as JSON."""
        click.echo(json_text(value))

    def answer(self, value: Any, code: Exit = Exit.DONE) -> None:
        """The whole answer of a command: with `-o json` it is printed, and the command ends here with `code`.

        What follows a call of this is for people alone.
        """
        if self.json:
            self.data(value)
            end(code)

    def lines(self, lines: Iterable[tuple[str, str | None]]) -> None:
        """Lines of data for people, each with its colour."""
        for text, style in lines:
            self.line(text, style)

    def changes(self, lines: Iterable[str]) -> None:
        """Lines that begin with `+`, `~` or `-`, in the colour of that."""
        self.lines((line, STYLES.get(line[0])) for line in lines)

    def line(self, text: str, style: str | None = None) -> None:
        """One line of data for people."""
        text = clean(text)
        click.echo(click.style(text, fg=style) if style and colour_wanted(sys.stdout) else text)

    def raw(self, text: str) -> None:
        """Text of several lines: as it is for programs, harmless on a terminal, which would obey what is in it."""
        text = harmless(text) if sys.stdout.isatty() else text
        click.echo(text, nl=not text.endswith("\n"), color=True)  # else click takes the colours out

    def note(self, text: str) -> None:
        """A message: never mixed with data."""
        click.echo(clean(text), err=True)

    def table(self, shape: Sequence[Column], rows: Sequence[Mapping[str, Any]], empty: str, heading: str = "") -> None:
        """A table, below its heading if it has one, or the sentence `empty` on stderr if there are no rows.

        On a terminal it has the columns that fit (`-o wide`: all), elsewhere always all.
        """
        if heading:
            self.heading(heading)
        if not rows:
            self.note(empty)
            return
        texts = [tuple(cell(row.get(column.key)) for column in shape) for row in rows]
        if self.form != WIDE and sys.stdout.isatty():
            import shutil

            from odyssey.cli.table import fit

            shape, texts = fit(shape, texts, shutil.get_terminal_size().columns)
        right = {index for index, column in enumerate(shape) if column.right}
        names, *lines = columns([tuple(column.heading for column in shape), *texts], right)
        click.echo(click.style(names, bold=True) if colour_wanted(sys.stdout) else names)
        for line in lines:
            click.echo(line)

    def fields(self, values: Mapping[str, Any]) -> None:
        """Names and values, one to a line."""
        for text in columns([(name, cell(value)) for name, value in values.items()]):
            click.echo(text)

    def heading(self, text: str) -> None:
        """A heading inside the data, with an empty line above."""
        click.echo()
        click.echo(click.style(text, bold=True) if colour_wanted(sys.stdout) else text)
