"""Tests for config values with a unit."""

from __future__ import annotations

import click
import pytest

from blumfeld.cli.admin.config_units import without_unit


@pytest.mark.parametrize(
    ("setting", "value"),
    [
        ("retention.ms=7d", "604800000"),
        ("retention.ms=1h30m", "5400000"),
        ("retention.ms=0.5s", "500"),
        ("log.retention.hours=2w", "336"),
        ("share.record.lock.duration.ms=20s", "20000"),
        ("segment.bytes=1GiB", "1073741824"),
        ("log.cleaner.dedupe.buffer.size=1.5 MiB", "1572864"),
        ("listener.name.a.connections.max.reauth.ms=1h", "3600000"),
        ("retention.ms=-1", "-1"),
        ("group.max.size=1KiB", "1KiB"),
        ("ssl.key.password=7d", "7d"),
        ("plugin.timeout.ms=7d", "7d"),
    ],
)
def test_only_times_and_sizes_are_converted(setting, value):
    assert without_unit(*setting.split("=")) == value


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("segment.bytes=1GB", "Use 1GiB or 1000000000"),
        ("segment.bytes=10m", "Use 10MiB or 10000000"),
        ("segment.bytes=2GiB", "Use at most 2147483647"),
        ("retention.ms=1M", "30d for days, or 1m for minutes"),
        ("retention.ms=1GiB", "Use one of ms, s"),
        ("retention.bytes=7d", "Use one of B, KiB"),
        ("log.retention.hours=90m", "not a whole number of hours"),
        ("retention.ms=PT0.0005S", "not a whole number of ms"),
        ("retention.ms=0.0005s", "not a whole number of ms"),
    ],
)
def test_ambiguous_and_inexact_values_are_refused(setting, message):
    with pytest.raises(click.BadParameter, match=message):
        without_unit(*setting.split("="))


def test_commands_accept_units(shell, kafka):
    topic = f"{kafka.topic()}-units"
    shell("topics", "create", topic, "-c", "retention.ms=7d")
    shell("topics", "alter", topic, "-c", "segment.bytes=1GiB")
    assert shell.json("describe", topic)["configs"] == {"retention.ms": "604800000", "segment.bytes": "1073741824"}
    shell("topics", "delete", topic)
    assert "=20000" in shell("config", "--group", topic, "--set", "share.record.lock.duration.ms=20s")
    assert "172800000" in shell("config", "--set", "log.retention.ms=2d")
