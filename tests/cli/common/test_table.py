"""Tests that a table fits its terminal without breaking a number or a word of a heading."""

from __future__ import annotations

import random
import re

import pytest
from rich.cells import cell_len

from blumfeld.cli.common.table import print_table

PARTITIONS = ("partition", "leader", "epoch", "replicas", "in sync", "start offset", "end offset", "records", "size")
HEADINGS = (*PARTITIONS, "topic", "committed offset", "replication factor", "transactional id", "never committed")


@pytest.fixture
def printed(capsys, monkeypatch):
    def lines(rows, titles, width=80):
        monkeypatch.setenv("COLUMNS", str(width))
        print_table(rows, titles)
        return [line.rstrip() for line in capsys.readouterr().out.splitlines()]

    return lines


def test_a_table_that_fits_keeps_its_headings_on_one_line(printed):
    assert printed([("[b]", 5)], ("topic", "end offset")) == ["topic   end offset", "─" * 18, "[b]              5"]


def test_the_gaps_shrink_before_a_cell_wraps(printed):
    row = (0, 1, 0, "1,2,3", "1,2,3", 1200000, 2400000, 1200000, "114.4 MiB")
    *headings, _, line = printed([row], PARTITIONS)
    assert line.split() == " ".join(map(str, row)).split()
    assert sorted(" ".join(headings).split()) == sorted(" ".join(PARTITIONS).split())


def test_a_long_name_and_a_list_wrap_between_their_numbers(printed):
    lines = printed([("orders-1200000", "101,102,1033", 7)], ("topic", "nodes", "lag"), width=24)
    assert [line.split() for line in lines[2:]] == [["orders-", "101,102,", "7"], ["1200000", "1033"]]


@pytest.mark.parametrize("width", range(70, 90))
def test_an_empty_column_without_a_heading_breaks_no_number(printed, width):
    numbers = [10**18 + index for index in range(4)]
    lines = printed([("", *numbers)], ("", "a", "b", "c", "d"), width)
    assert re.findall("[0-9]+", " ".join(lines)) == list(map(str, numbers))


def test_rows_become_blocks_if_their_numbers_do_not_fit_side_by_side(printed):
    lines = printed([(10**15, 2, 5), (3, 4, 6)], ("end offset", "partition", "lag"), width=28)
    assert lines[:5] == [f"end offset  {10**15}", "partition   2", "lag         5", "", "end offset  3"]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("seed", range(40))
def test_any_table_fits_and_keeps_its_numbers_and_heading_words(printed, seed):
    rng = random.Random(seed)

    def number():
        return rng.randrange(10 ** rng.choice((1, 4, 7, 13, 19)))

    kinds = (
        number,
        lambda: f"{rng.randrange(1000)}.5 MiB",
        lambda: ",".join(str(node) for node in range(1, rng.randrange(2, 30))),
        lambda: f"{'payments-' * rng.randrange(6)}v{number()}",
        lambda: f"注文 😀 behind by {number()} records\tsince\nnoon",
    )
    titles = rng.sample(HEADINGS, rng.randrange(1, 12))
    columns = [rng.choice(kinds) for _ in titles]
    rows = [[cell() for cell in columns] for _ in range(2)]
    width = rng.choice((60, 80, 80, 120))

    lines = printed(rows, titles, width)

    text = "\n".join(lines)
    assert max(map(cell_len, lines)) <= width
    assert set(" ".join(titles).split()) <= set(text.split())
    cells = " ".join(str(cell) for row in rows for cell in row)
    assert sorted(re.findall(r"[0-9.]+", text)) == sorted(re.findall(r"[0-9.]+", cells))


@pytest.mark.parametrize(
    ("width", "first_line"),
    [
        (24, "end offset       records"),
        (23, "   end"),
    ],
)
def test_a_heading_wraps_only_if_the_table_is_too_wide(printed, width, first_line):
    assert printed([(1, 10**10)], ("end offset", "records"), width)[0] == first_line


@pytest.mark.parametrize(("width", "gap"), [(30, 3), (19, 3), (18, 2), (17, 1)])
def test_the_gap_is_the_widest_that_fits(printed, width, gap):
    assert printed([(11111111, 22222222)], ("a", "b"), width)[-1] == f"11111111{' ' * gap}22222222"


def test_a_heading_wraps_before_the_gap_shrinks(printed):
    assert printed([(111111, 222222)], ("end offset", "lag"), width=15)[-1] == "111111   222222"


def test_a_line_break_in_a_cell_is_escaped(printed):
    assert printed([("a\nb", 5)], ("key", "lag")) == ["key    lag", "─" * 10, r"a\nb     5"]
