"""Options for replication between brokers."""

from __future__ import annotations

from blumfeld.config.values import Between, Dynamic, OneOf, Option, Type

_CLUSTER = Dynamic.CLUSTER_WIDE
_MAX_LONG = (1 << 63) - 1
RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"

THROTTLE_RATES = (
    Option(
        "leader.replication.throttled.rate",
        Type.LONG,
        _MAX_LONG,
        "The maximum number of bytes per second that a leader sends to throttled replicas.",
        Between(0),
        Dynamic.CLUSTER_WIDE,
    ),
    Option(
        "follower.replication.throttled.rate",
        Type.LONG,
        _MAX_LONG,
        "The maximum number of bytes per second that a follower fetches for throttled replicas.",
        Between(0),
        Dynamic.CLUSTER_WIDE,
    ),
    Option(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Type.LONG,
        _MAX_LONG,
        "The maximum number of bytes per second for moving replicas between log directories.",
        Between(0),
        Dynamic.CLUSTER_WIDE,
    ),
)
"""The options that DescribeConfigs lists only while they are set. Reassignment tools wait for them to disappear."""

OPTIONS = (
    Option(
        "min.insync.replicas",
        Type.INT,
        1,
        "The minimum number of in-sync replicas required for a write with acks=all to be accepted.",
        Between(1),
        _CLUSTER,
    ),
    Option(
        "replica.lag.time.max.ms",
        Type.LONG,
        30_000,
        "The time after which a follower that has not caught up with the leader's log end is removed from the ISR.",
    ),
    Option("replica.fetch.min.bytes", Type.INT, 1, "The minimum number of bytes that a follower's fetch waits for."),
    Option(
        "replica.fetch.wait.max.ms",
        Type.INT,
        500,
        "The maximum time that a follower's fetch waits for records. If this property is not set, the fetches of an "
        "idle follower wait longer than the default, up to 4 s.",
    ),
    Option(
        "replica.fetch.max.bytes",
        Type.INT,
        1 << 20,
        "The maximum number of bytes per partition in a follower's fetch.",
        Between(0),
    ),
    Option(
        "replica.fetch.response.max.bytes",
        Type.INT,
        10 << 20,
        "The maximum number of record bytes in the response to a follower's fetch.",
        Between(0),
    ),
    Option(
        "replica.fetch.backoff.ms",
        Type.INT,
        1_000,
        "The time that a follower waits after a failed fetch.",
        Between(0),
    ),
    Option("replica.socket.timeout.ms", Type.INT, 30_000, "The timeout for a follower's fetch request."),
    Option(
        "replica.socket.receive.buffer.bytes",
        Type.INT,
        64 << 10,
        "The size of the receive buffer of a follower's socket.",
        effect=False,
    ),
    Option(
        "replica.high.watermark.checkpoint.interval.ms",
        Type.LONG,
        5_000,
        "The interval at which high watermarks are checkpointed to disk.",
    ),
    Option(
        "num.replica.fetchers",
        Type.INT,
        1,
        "The number of fetchers per source broker. Blumfeld always uses one.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "replica.selector.class",
        Type.STRING,
        None,
        "The policy that selects the replica that consumers read from: either a replica in the consumer's rack "
        "(client.rack), or always the leader.",
        OneOf((RACK_AWARE, "org.apache.kafka.common.replica.LeaderSelector")),
    ),
    *THROTTLE_RATES,
)
