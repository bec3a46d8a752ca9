"""Configuration profiles: sets of defaults for tests, development and small deployments.

Every other configuration source overrides a profile. A profile's replication factors depend on the number of brokers
that are started together. These factors are only starting values: they rise, up to three, as more brokers register
(`default_replication.py`).
"""

from __future__ import annotations

from blumfeld.config.values import ConfigError

INITIAL_REBALANCE_DELAY_MS = "150"
"""The initial rebalance delay of the `test` and `dev` profiles.

It is long enough for members that start together to need only one rebalance. It also lets kafka-python load its topic
metadata before it assigns partitions. With a shorter delay, `broker/api/join_group.py` waits for that client.
"""

PROFILES = ("test", "dev", "durable", "none")


def profile_properties(profile: str, brokers: int) -> dict[str, str]:
    """Return the properties of a profile for a cluster of `brokers` brokers. The profile `none` is empty."""
    replicas = str(max(1, min(3, brokers)))
    common = {
        "default.replication.factor": replicas,
        "offsets.topic.replication.factor": replicas,
        "transaction.state.log.replication.factor": replicas,
        "transaction.state.log.min.isr": str(max(1, min(2, brokers))),
        "share.coordinator.state.topic.replication.factor": replicas,
        "share.coordinator.state.topic.min.isr": str(max(1, min(2, brokers))),
    }
    match profile:
        case "test":
            return {
                **common,
                "group.initial.rebalance.delay.ms": INITIAL_REBALANCE_DELAY_MS,
                "offsets.topic.num.partitions": "5",
                "transaction.state.log.num.partitions": "5",
                "group.min.session.timeout.ms": "100",
                "group.consumer.min.session.timeout.ms": "100",
                "group.consumer.min.heartbeat.interval.ms": "100",
                "group.consumer.heartbeat.interval.ms": "100",
                "group.consumer.session.timeout.ms": "10000",
                "group.consumer.assignment.interval.ms": "0",
                "group.share.min.session.timeout.ms": "100",
                "group.share.min.heartbeat.interval.ms": "100",
                "group.share.heartbeat.interval.ms": "100",
                "group.share.assignment.interval.ms": "0",
                "group.streams.min.session.timeout.ms": "100",
                "group.streams.session.timeout.ms": "10000",
                "group.streams.min.heartbeat.interval.ms": "100",
                "group.streams.heartbeat.interval.ms": "100",
                "group.streams.initial.rebalance.delay.ms": "100",
                "group.streams.assignment.interval.ms": "0",
                "share.coordinator.state.topic.num.partitions": "5",
                "blumfeld.control.port": "0",
            }
        case "dev":
            return {
                **common,
                "group.initial.rebalance.delay.ms": INITIAL_REBALANCE_DELAY_MS,
                "group.consumer.min.heartbeat.interval.ms": "1000",
                "group.consumer.heartbeat.interval.ms": "1000",
                "group.consumer.assignment.interval.ms": "0",
                "group.share.min.heartbeat.interval.ms": "1000",
                "group.share.heartbeat.interval.ms": "1000",
                "group.share.assignment.interval.ms": "0",
                "group.streams.min.heartbeat.interval.ms": "1000",
                "group.streams.heartbeat.interval.ms": "1000",
                "group.streams.initial.rebalance.delay.ms": "100",
                "group.streams.assignment.interval.ms": "0",
            }
        case "durable":
            # capped at the replication factor, so single-replica topics still work
            return {**common, "min.insync.replicas": "2"}
        case "none":
            return {}
        case _:
            raise ConfigError("profile", profile, "--profile", "one of " + ", ".join(PROFILES))
