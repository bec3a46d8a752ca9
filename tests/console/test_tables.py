"""Tests sorting, filtering and paging of large tables by query parameters."""

from __future__ import annotations

import pytest

from blumfeld.console import texts
from blumfeld.console.tables import ROWS, Column, Table

Row = tuple[str, int | None]
COLUMNS: tuple[Column[Row], ...] = (
    Column("name", lambda row: row[0], link=lambda row: f"/{row[0]}"),
    Column("lag", lambda row: row[1], texts.count, state=lambda row: "bad" if row[1] else ""),
)
ROWS_OF_ALL: list[Row] = [(f"topic-{number:04}", None if number % 10 else number * 1000) for number in range(1234)]


def names(table: Table[Row]) -> list[str]:
    return [row[0] for row in table.shown]


@pytest.mark.parametrize(
    ("query", "found", "first"),
    [
        ({}, 1234, "topic-0000"),
        ({"sort": "-lag"}, 1234, "topic-1230"),
        ({"sort": "lag", "page": "13"}, 1234, "topic-1196"),  # unknown values sort last in both orders
        ({"sort": "-name"}, 1234, "topic-1233"),
        ({"q": "TOPIC 12"}, 66, "topic-0012"),
        ({"q": "nothing"}, 0, None),
        ({"page": "2"}, 1234, "topic-0100"),
        ({"page": "99999"}, 1234, "topic-1200"),
        ({"page": "-1", "sort": "colour"}, 1234, "topic-0000"),
        ({"page": "²", "sort": "-"}, 1234, "topic-0000"),
    ],
)
def test_query_filters_sorts_and_pages_rows(query: dict[str, str], found: int, first: str | None) -> None:
    table = Table(COLUMNS, ROWS_OF_ALL, query, text=lambda row: row[0])
    assert (table.found, table.total) == (found, 1234)
    assert next(iter(names(table)), None) == first
    assert len(table.shown) <= ROWS


def test_links_preserve_other_query_parameters() -> None:
    table = Table(COLUMNS, ROWS_OF_ALL, {"q": "1", "internal": "1", "groups.sort": "lag"}, text=lambda row: row[0])
    assert table.url(page=2) == "?q=1&internal=1&groups.sort=lag&page=2"
    assert table.others == {"internal": "1", "groups.sort": "lag"}
    assert [(head.order, head.url.rpartition("sort=")[2]) for head in table.headers] == [
        ("none", "name"),
        ("none", "-lag"),
    ]
    turned = Table(COLUMNS, ROWS_OF_ALL, {"t.sort": "-lag", "sort": "name"}, name="t").headers
    assert [head.order for head in turned] == ["none", "descending"]
    assert turned[1].url == "?t.sort=lag&sort=name"


def test_cells_have_links_exact_values_and_states() -> None:
    (name, lag), *_ = Table(COLUMNS, [("a", 1_234_567)], {}).rows
    assert (name.text, name.link, name.exact) == ("a", "/a", "")
    assert (lag.text, lag.exact, lag.state) == ("1.23 M", "1,234,567", "bad")
