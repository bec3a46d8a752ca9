"""The highest API versions that the brokers of each Apache Kafka release support, starting with Kafka 3.0.

The figures come from the message definitions in each release's kafka-clients jar. API versions that are marked unstable
are excluded.
"""

from __future__ import annotations

from typing import Final

from blumfeld.protocol.keys import ApiKey

ABSENT: Final = -1

_LOWERED: Final[dict[str, dict[ApiKey, int]]] = {
    "4.4": {},
    "4.3": {
        ApiKey.API_VERSIONS: 4,
        ApiKey.DELETE_GROUPS: 2,
        ApiKey.TXN_OFFSET_COMMIT: 5,
        ApiKey.STREAMS_GROUP_HEARTBEAT: 0,
        ApiKey.STREAMS_GROUP_DESCRIBE: 0,
        ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: ABSENT,
        ApiKey.UNREGISTER_CONTROLLER: ABSENT,
    },
    "4.2": {ApiKey.DESCRIBE_LOG_DIRS: 4},
    "4.1": {
        ApiKey.SHARE_ACKNOWLEDGE: 1,
        ApiKey.LIST_OFFSETS: 10,
        ApiKey.WRITE_TXN_MARKERS: 1,
        ApiKey.READ_SHARE_GROUP_STATE_SUMMARY: 0,
        ApiKey.STREAMS_GROUP_HEARTBEAT: ABSENT,
        ApiKey.ADD_RAFT_VOTER: 0,
        ApiKey.SHARE_FETCH: 1,
        ApiKey.WRITE_SHARE_GROUP_STATE: 0,
        ApiKey.OFFSET_FETCH: 9,
        ApiKey.STREAMS_GROUP_DESCRIBE: ABSENT,
        ApiKey.OFFSET_COMMIT: 9,
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: 0,
    },
    "4.0": {
        ApiKey.SHARE_ACKNOWLEDGE: ABSENT,
        ApiKey.PRODUCE: 12,
        ApiKey.SHARE_GROUP_DESCRIBE: ABSENT,
        ApiKey.FETCH: 17,
        ApiKey.READ_SHARE_GROUP_STATE_SUMMARY: ABSENT,
        ApiKey.DELETE_SHARE_GROUP_OFFSETS: ABSENT,
        ApiKey.INITIALIZE_SHARE_GROUP_STATE: ABSENT,
        ApiKey.LIST_TRANSACTIONS: 1,
        ApiKey.LIST_CONFIG_RESOURCES: 0,
        ApiKey.SHARE_FETCH: ABSENT,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS: 0,
        ApiKey.ALTER_SHARE_GROUP_OFFSETS: ABSENT,
        ApiKey.READ_SHARE_GROUP_STATE: ABSENT,
        ApiKey.WRITE_SHARE_GROUP_STATE: ABSENT,
        ApiKey.DELETE_SHARE_GROUP_STATE: ABSENT,
        ApiKey.SHARE_GROUP_HEARTBEAT: ABSENT,
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: ABSENT,
    },
    "3.9": {
        ApiKey.METADATA: 12,
        ApiKey.PRODUCE: 11,
        ApiKey.END_TXN: 4,
        ApiKey.LIST_OFFSETS: 9,
        ApiKey.DESCRIBE_CLUSTER: 1,
        ApiKey.UPDATE_FEATURES: 1,
        ApiKey.TXN_OFFSET_COMMIT: 4,
        ApiKey.CONSUMER_GROUP_HEARTBEAT: 0,
        ApiKey.CONSUMER_GROUP_DESCRIBE: 0,
        ApiKey.DESCRIBE_GROUPS: 5,
    },
    "3.8": {
        ApiKey.FIND_COORDINATOR: 5,
        ApiKey.FETCH: 16,
        ApiKey.DESCRIBE_QUORUM: 1,
        ApiKey.LIST_OFFSETS: 8,
        ApiKey.API_VERSIONS: 3,
        ApiKey.ADD_RAFT_VOTER: ABSENT,
        ApiKey.REMOVE_RAFT_VOTER: ABSENT,
    },
    "3.7": {
        ApiKey.ADD_OFFSETS_TO_TXN: 3,
        ApiKey.ADD_PARTITIONS_TO_TXN: 4,
        ApiKey.CONSUMER_GROUP_DESCRIBE: ABSENT,
        ApiKey.DESCRIBE_TOPIC_PARTITIONS: ABSENT,
        ApiKey.END_TXN: 3,
        ApiKey.FIND_COORDINATOR: 4,
        ApiKey.INIT_PRODUCER_ID: 4,
        ApiKey.LIST_GROUPS: 4,
        ApiKey.LIST_TRANSACTIONS: 0,
        ApiKey.PRODUCE: 10,
        ApiKey.TXN_OFFSET_COMMIT: 3,
    },
    "3.6": {
        ApiKey.PRODUCE: 9,
        ApiKey.FETCH: 15,
        ApiKey.DESCRIBE_CLUSTER: 0,
        ApiKey.LIST_CONFIG_RESOURCES: ABSENT,
        ApiKey.OFFSET_FETCH: 8,
        ApiKey.CONSUMER_GROUP_HEARTBEAT: ABSENT,
        ApiKey.OFFSET_COMMIT: 8,
    },
    "3.5": {ApiKey.ADD_PARTITIONS_TO_TXN: 3},
    "3.4": {ApiKey.FETCH: 13, ApiKey.LIST_OFFSETS: 7},
    "3.3": {},
    "3.2": {
        ApiKey.DESCRIBE_DELEGATION_TOKEN: 2,
        ApiKey.DESCRIBE_LOG_DIRS: 3,
        ApiKey.DESCRIBE_QUORUM: 0,
        ApiKey.CREATE_DELEGATION_TOKEN: 2,
        ApiKey.UPDATE_FEATURES: 0,
        ApiKey.CREATE_ACLS: 2,
        ApiKey.DELETE_ACLS: 2,
        ApiKey.DESCRIBE_ACLS: 2,
        ApiKey.UNREGISTER_BROKER: ABSENT,
    },
    "3.1": {ApiKey.LEAVE_GROUP: 4, ApiKey.DESCRIBE_LOG_DIRS: 2, ApiKey.JOIN_GROUP: 7},
    "3.0": {ApiKey.METADATA: 11, ApiKey.FETCH: 12},
}
"""The highest API versions of each Apache Kafka release, newest release first.

Each row lists only the APIs whose highest version is lower than in the row above. The first row is relative to
Blumfeld.
"""

RELEASES: Final = tuple(reversed(_LOWERED))


def version_limits(release: str) -> dict[ApiKey, int]:
    """Return a mapping from API keys to the highest versions that an Apache Kafka release supports.

    The mapping omits an API unless Blumfeld supports a higher version of it than the release does. An API that the
    release lacks maps to `ABSENT`.
    """
    limits: dict[ApiKey, int] = {}
    for name in reversed(RELEASES[RELEASES.index(release) :]):
        limits |= _LOWERED[name]
    return limits
