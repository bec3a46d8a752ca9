"""Every option that takes a duration has the same grammar."""

from __future__ import annotations

import click
import pytest

from blumfeld.cli.admin import group_changes
from blumfeld.cli.admin.config_units import without_unit
from blumfeld.cli.commands import token
from blumfeld.client.start_times import parse_time

NOW_MS = 1_800_000_000_000
PARSERS = {
    "--config": lambda text: int(without_unit("retention.ms", text)),
    "--by-duration": group_changes.duration,
    "age": lambda text: NOW_MS - parse_time(text, NOW_MS),
    "--expires": lambda text: token.command.make_context("token", ["ann", "--expires", text]).params["expires"] * 1000,
}
SPELLINGS = {
    500: ["500ms", "0.5s", "PT0.5S"],
    900_000: ["15m", "15min", "15 MIN", "15 minutes", "900 sec", " 15m "],
    5_400_000: ["1.5h", "1h30m", "1H30M", "1h 30m", "30m1h", "PT1H30M", "P1H30M"],
    604_800_000: ["1w", "7D", "7 days", "P7D", "6dT24h"],
}


@pytest.mark.parametrize("option", PARSERS)
def test_each_option_accepts_each_spelling(option):
    for expected, texts in SPELLINGS.items():
        for text in texts:
            assert PARSERS[option](text) == expected, text


@pytest.mark.parametrize("option", PARSERS)
@pytest.mark.parametrize("text", ["6M", " 6 M", "1.5M", "6M2d", "1w6M", "P6M", "6 months", "1y", "-5m", "1h30", ""])
def test_no_option_accepts_months_or_a_malformed_duration(option, text):
    with pytest.raises((ValueError, click.BadParameter)):
        PARSERS[option](text)


def test_only_an_age_can_end_in_ago():
    assert PARSERS["age"]("1.5 h ago") == 5_400_000
    with pytest.raises(click.BadParameter):
        PARSERS["--expires"]("1.5 h ago")


def test_the_lifetime_of_a_token_is_limited():
    assert PARSERS["--expires"]("1000000000d") < 2**63
    with pytest.raises(click.BadParameter, match="at most 1000000000d"):
        PARSERS["--expires"]("1000000001d")
