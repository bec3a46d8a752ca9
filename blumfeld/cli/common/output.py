"""Print the results of a command as a table, tab-separated lines or JSON."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import click

from blumfeld.env.printable import printable, unescaped

EMPTY_CELL = "-"
_COLUMN_GAP = 3
_QUANTITY = rf"{EMPTY_CELL}|unknown|[0-9.]+ [A-Za-z]+"

json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON instead of text.")


def show(
    rows: Iterable[Sequence[Any]],
    titles: Sequence[str],
    *,
    as_json: bool,
    empty_message: str = "No results.",
    headings: Mapping[str, str] | None = None,
    lists_changes: bool = False,
) -> None:
    """Print rows as JSON objects, as a table or as tab-separated lines.

    Unless JSON is requested, a terminal gets a table, and other output gets tab-separated lines with a header.

    Scripts depend on `titles`, which are the JSON keys and the tab-separated header. `headings` maps some of them to
    more descriptive headings for the table. `empty_message` is printed on a terminal if there are no rows. With
    `lists_changes`, scripts get it too, on stderr.
    """
    found = [list(row) for row in rows]
    if lists_changes and not (found or as_json or sys.stdout.isatty()):
        click.echo(empty_message, err=True)
    if as_json:
        keys = [title.lower().replace(" ", "_") for title in titles]
        click.echo(json.dumps([dict(zip(keys, row, strict=True)) for row in found], indent=2))
    elif not sys.stdout.isatty():
        click.echo("\t".join(titles))
        for row in found:
            click.echo("\t".join(str(cell) for cell in row))
    elif found:
        _show_table(found, [(headings or {}).get(title, title) for title in titles])
    else:
        click.echo(empty_message)


def _show_table(rows: Sequence[Sequence[Any]], titles: Sequence[str]) -> None:
    from rich.box import SIMPLE_HEAD
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    console = Console(file=unescaped(sys.stdout))
    texts = [[printable(str(cell)) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(titles, *texts, strict=True)]
    if sum(widths) + _COLUMN_GAP * (len(widths) - 1) > console.width:  # otherwise rich would fold names first
        titles = [title.replace(" ", "\n", 1) for title in titles]
    table = Table(box=SIMPLE_HEAD, show_edge=False, pad_edge=False)
    for column, title in enumerate(titles):
        is_numeric = all(isinstance(row[column], int) or re.fullmatch(_QUANTITY, str(row[column])) for row in rows)
        table.add_column(title, justify="right" if is_numeric else "left", overflow="fold")
    for cells in texts:
        table.add_row(*map(Text, cells))  # Text keeps rich from parsing brackets as markup
    console.print(table)
