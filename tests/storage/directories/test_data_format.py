"""Tests the comparison of a recorded data format with the format of this release."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.storage.directories.data_format import DATA_FORMAT, data_format_error


@pytest.mark.parametrize("recorded", [None, "6", DATA_FORMAT, str(DATA_FORMAT)])
def test_current_and_earlier_formats_are_accepted(recorded):
    assert data_format_error(recorded, "file") is None


@pytest.mark.parametrize("recorded", [DATA_FORMAT + 1, "100"])
def test_newer_format_is_refused(recorded):
    assert f"data format {recorded}, but" in data_format_error(recorded, "file")


@pytest.mark.parametrize("recorded", ["", "seven", "-1", "7.1", "²", "9" * 5000, [7], True])
def test_invalid_number_is_refused(recorded):
    assert "is not a number" in data_format_error(recorded, "file")


def test_documentation_lists_every_format():
    page = (Path(__file__).parents[3] / "docs/internals/storage.md").read_text(encoding="utf-8")
    table = page.partition("| Data format |")[2].partition("\n\n")[0].splitlines()[2:]
    listed = [int(number) for row in table for number in row.split("|")[1].split(",")]
    assert listed == list(range(1, DATA_FORMAT + 1))
