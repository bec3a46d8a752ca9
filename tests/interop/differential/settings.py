"""The settings of both brokers in a comparison."""

from __future__ import annotations

SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "offsets.topic.replication.factor": "1",
    "log.retention.ms": "-1",  # the script's records have old timestamps
}
