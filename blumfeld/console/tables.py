"""Server-side search, sorting and pagination of tables, controlled by the query string.

A URL such as `?q=order&sort=-lag&page=2` reproduces a view. On a page with several tables, each parameter is prefixed
with its table's name, as in `?groups.sort=lag`. Invalid parameters never cause an error: an unknown sort column is
ignored, and the page number is clamped. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final, Generic, NamedTuple, TypeVar
from urllib.parse import urlencode

from blumfeld.console import texts

Row = TypeVar("Row")

ROWS: Final = 100
"""The number of rows on one page."""


@dataclass(frozen=True, slots=True)
class Column(Generic[Row]):
    """A table column, such as `Column("lag", lambda group: group.lag, texts.count)`.

    Args:
        name: The column's title, also used in the `sort` query parameter.
        value: Returns a row's value, or None if it is unknown. Rows are sorted by this value.
        show: Formats the value as the cell's text.
        link: Returns the URL that a row's cell links to.
        hint: A description for the header's tooltip and the table's legend.
        state: Returns "bad", "warn" or "good" to colour a row's cell, or an empty string.
    """

    name: str
    value: Callable[[Row], Any]
    show: Callable[[Any], str] = str
    link: Callable[[Row], str] | None = None
    hint: str = ""
    state: Callable[[Row], str] | None = None

    @property
    def is_number(self) -> bool:
        """Whether the column is numeric. Numeric columns are right-aligned and sort in descending order first."""
        return self.show in texts.NUMBERS


class ColumnHeader(NamedTuple):
    """A column header. `order` is "ascending", "descending" or "none", and `url` toggles the sort order."""

    column: Column[Any]
    order: str
    url: str


class Cell(NamedTuple):
    """A rendered table cell.

    `exact` is the full number if `text` abbreviates it. `state` is the CSS class from the column's `state` function or
    from a `Status` value, or "none" or "zero" for dimmed values.
    """

    column: Column[Any]
    text: str
    exact: str
    link: str
    state: str


class Table(Generic[Row]):
    """A table that is searched, sorted and paginated according to the query string.

    Args:
        columns: The columns from left to right. The first one identifies the row.
        rows: All rows, before searching and pagination.
        query: The request's query parameters.
        text: Returns a row's searchable text. Without it, the table has no search box.
        name: The prefix of this table's query parameters, for pages with several tables.
        sort: The name of the default sort column, with a leading `-` for descending order.
    """

    def __init__(
        self,
        columns: Sequence[Column[Row]],
        rows: Iterable[Row],
        query: Mapping[str, str],
        *,
        text: Callable[[Row], str] | None = None,
        name: str = "",
        sort: str = "",
    ) -> None:
        self.columns = columns
        self.id = name or "table"
        self.has_search = text is not None
        self._query = dict(query)
        self._prefix = f"{name}." if name else ""
        found = list(rows)
        self.total = len(found)
        """The number of rows before the search is applied."""
        self.words = self._param("q")
        words = self.words.lower().split()
        if text is not None and words:
            texts_of = ((row, text(row).lower()) for row in found)
            found = [row for row, row_value in texts_of if all(word in row_value for word in words)]
        self.found = len(found)
        self._sort = self._param("sort") or sort
        column = next((candidate for candidate in columns if candidate.name == self._sort.removeprefix("-")), None)
        if column is not None:
            found = _sorted(found, column.value, descending=self._sort.startswith("-"))
        self.pages = max(-(-self.found // ROWS), 1)
        requested_page = self._param("page")
        self.page = (
            min(max(int(requested_page), 1), self.pages)
            if requested_page.isdecimal() and len(requested_page) < 10
            else 1
        )
        self.first = (self.page - 1) * ROWS
        self.shown: list[Row] = found[self.first : self.first + ROWS]
        """The rows of the current page."""

    def _param(self, name: str) -> str:
        return self._query.get(self._prefix + name, "")

    def url(self, **changes: object) -> str:
        """Return the current URL with new values for `q`, `sort` or `page`. An empty value removes a parameter."""
        query = self._query | {self._prefix + name: str(value) for name, value in changes.items()}
        return "?" + urlencode({name: value for name, value in query.items() if value})

    @property
    def other_params(self) -> dict[str, str]:
        """The query parameters that the search form must preserve."""
        own_params = {self._prefix + "q", self._prefix + "page"}
        return {name: value for name, value in self._query.items() if name not in own_params}

    @property
    def field(self) -> str:
        """The name of the query parameter that holds the search text."""
        return f"{self._prefix}q"

    @property
    def headers(self) -> list[ColumnHeader]:
        """The column headers with their sort links."""
        sort_column = self._sort.removeprefix("-")
        heads = []
        for column in self.columns:
            is_descending = self._sort.startswith("-")
            order = ("descending" if is_descending else "ascending") if column.name == sort_column else "none"
            next_ascending = is_descending if column.name == sort_column else not column.is_number
            heads.append(
                ColumnHeader(
                    column, order, self.url(sort=column.name if next_ascending else f"-{column.name}", page="")
                )
            )
        return heads

    @property
    def rows(self) -> list[list[Cell]]:
        """The rendered cells of the current page, row by row."""
        return [[_cell(column, row) for column in self.columns] for row in self.shown]

    # Earlier names, kept for compatibility.
    heads = headers
    others = other_params


def _cell(column: Column[Row], row: Row) -> Cell:
    value = column.value(row)
    text = texts.PLACEHOLDER if value is None else column.show(value)
    exact = f"{value:,.0f}" if column.show in (texts.count, texts.size, texts.rate) and value is not None else ""
    state = "none" if value is None else "zero" if column.is_number and not value else ""
    if isinstance(value, texts.Status) and column.state is None:
        state = value.severity or "good"
    elif column.state is not None:
        state = column.state(row) or state
    link = "" if column.link is None else column.link(row)
    return Cell(column, text, exact if exact != text else "", link, state)


def _sorted(rows: list[Row], value: Callable[[Row], Any], *, descending: bool) -> list[Row]:
    """Sort rows by `value`. Rows whose value is None come last in both directions."""
    pairs = [(value(row), row) for row in rows]
    known = [pair for pair in pairs if pair[0] is not None]
    known.sort(key=itemgetter(0), reverse=descending)
    return [row for _, row in known] + [row for row_value, row in pairs if row_value is None]
