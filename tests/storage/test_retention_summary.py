"""Retention's removals are logged at the default level, in a bounded summary."""

import logging

import pytest

from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.launch.node_process.main import _set_up_logging
from tests.storage.manager_harness import ID_A, MINUTE_MS, LogManagerHarness, fill

LOGGER = "blumfeld.storage.retention"


@pytest.fixture
def harness(clock, caplog):
    caplog.set_level(logging.INFO, LOGGER)
    harness = LogManagerHarness(MemoryDisk(), clock, "/data")
    harness.properties["log.retention.check.interval.ms"] = "1000"
    yield harness
    harness.release()


def write(harness, topic, overrides, partition=0):
    log = harness.manager.create(topic, partition, ID_A, overrides)
    fill(log, 3, clock=harness.clock, size=1000)
    log.update_high_watermark(log.log_end_offset)


def lines(caplog):
    return [record.getMessage() for record in caplog.records if record.name == LOGGER]


def test_one_line_names_each_topic_and_its_limit(harness, caplog):
    write(harness, "orders", {"retention.ms": "7"})
    write(harness, "orders", {"retention.ms": "7"}, partition=1)
    write(harness, "clicks", {"retention.bytes": "0"})
    write(harness, "kept", {})
    harness.advance(1000)
    [line] = lines(caplog)
    assert line == (
        "Retention removed 3 offsets (3000 bytes) from clicks because of retention.bytes=0; "
        "6 offsets (6000 bytes) from orders because of retention.ms=7"
    )


def test_lowest_limit_is_named_among_many_topics(harness, caplog):
    for number in range(30):
        write(harness, f"routine-{number}", {"retention.ms": "900"})
    write(harness, "typo", {"retention.ms": "7"})
    harness.advance(1000)
    [line] = lines(caplog)
    assert line.count("because of") == 10
    assert "from typo because of retention.ms=7" in line
    assert line.endswith("63 offsets (63000 bytes) from 21 more topics")


def test_later_removals_are_added_up_for_a_minute_or_until_shutdown(harness, caplog):
    for _ in range(5):
        write(harness, "orders", {"retention.ms": "7"})
        harness.advance(1000)
    assert len(lines(caplog)) == 1
    harness.advance(MINUTE_MS)
    write(harness, "orders", {"retention.ms": "7"})
    harness.advance(1000)
    harness.restart()
    assert [line.split()[2] for line in lines(caplog)] == ["3", "12", "3"]


def test_summary_is_enabled_by_default(monkeypatch):
    monkeypatch.delenv("BLUMFELD_LOG", raising=False)
    monkeypatch.setattr(logging.root, "handlers", [])
    loggers = [logging.root, *map(logging.getLogger, (LOGGER, "blumfeld.cluster.controller.events"))]
    levels = [logger.level for logger in loggers]
    try:
        _set_up_logging()
        assert logging.getLogger(LOGGER).isEnabledFor(logging.INFO)
    finally:
        for logger, level in zip(loggers, levels, strict=True):
            logger.setLevel(level)
