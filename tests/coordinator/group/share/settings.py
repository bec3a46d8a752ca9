"""Broker settings for share group tests."""

from __future__ import annotations

NO_DELAY_SETTINGS = {
    "share.session.timeout.ms": 45_000,
    "share.heartbeat.interval.ms": 5_000,
    "share.assignment.interval.ms": 0,
}
