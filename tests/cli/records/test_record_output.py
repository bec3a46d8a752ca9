"""Tests how `blumfeld consume` prints times, nulls and control characters."""

from __future__ import annotations

import sys

import pytest

from blumfeld.cli.records.record_output import parse_template
from blumfeld.client.consumer.consumer import Consumed
from tests.cli.shell import in_terminal


@pytest.mark.parametrize(
    ("timestamp", "expected"),
    [
        (1_800_000_000_007, "2027-01-15T08:00:00.007Z"),
        (0, "1970-01-01T00:00:00.000Z"),
        (-1, "None"),
        (2**63 - 1, str(2**63 - 1)),
    ],
)
def test_time(timestamp, expected):
    record = Consumed("orders", 0, 7, timestamp, None, None, ())
    assert parse_template("{time} {timestamp}").render(record) == f"{expected} {timestamp}"


@pytest.mark.parametrize(
    ("given", "names"),
    [
        ("time {timestamp}", {"timestamp"}),
        ("{time:.10} {key!r} {value[0]} {offset.real}", {"time", "key", "value", "offset"}),
        ("{{{value:>{partition}}}}", {"value", "partition"}),
    ],
)
def test_only_the_named_fields_are_computed(given, names):
    assert dict(parse_template(given).getters).keys() == names


@pytest.mark.parametrize(("null", "expected"), [("nil", "nil|nil|nil| nil|None|nil"), ("", "|||    |None|")])
def test_the_text_for_null_replaces_only_null(null, expected):
    record = Consumed("orders", 0, 7, 0, None, b"None", ())
    assert parse_template("{key}|{key!r}|{key[0]}|{key:>4}|{value}|{value[4]}").render(record, null) == expected


def test_the_null_option(shell, kafka):
    topic = kafka.topic()
    kafka.produce(topic, None, key="k", headers=[("h", None)])
    consume = ("consume", topic, "--from-start")
    assert shell(*consume, "--headers") == "h=None\tk\t(null)\n"
    assert shell(*consume, "--headers", "--null", "") == "h=\tk\t\n"
    assert shell(*consume, "--format", "{key},{value}", "--null", "NULL") == "k,NULL\n"
    assert "--null applies" in shell.fails(*consume, "--json", "--null", "")


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs pseudo-terminals")
def test_a_terminal_gets_escapes_and_a_pipe_gets_the_bytes(shell, kafka):
    topic = kafka.topic()
    kafka.produce(topic, "\x1b[31mv\nw", key="\x1b[31mk\tx", headers={"h\n": "\x1b[0m"})
    consume = ("consume", topic, "--from-start", "--headers")
    assert shell(*consume) == "h\n=\x1b[0m\t\x1b[31mk\tx\t\x1b[31mv\nw\n"
    with in_terminal(*consume, bootstrap=shell.servers) as terminal:
        assert (terminal.wait(), terminal.text) == (0, "h\\n=\\x1b[0m\t\\x1b[31mk\\tx\t\\x1b[31mv\nw\n")
