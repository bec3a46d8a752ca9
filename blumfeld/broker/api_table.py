"""The table of the APIs and version ranges that a broker serves, in API key order.

ApiVersions advertises exactly this table. Each handler is imported on first use from a module named after its API. The
handler function has the same name, as in `blumfeld.broker.api.produce.produce`.
"""

from __future__ import annotations

import importlib
from types import MappingProxyType
from typing import TYPE_CHECKING, cast

from blumfeld.broker.dispatch import Api
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Handler


def _api(key: ApiKey, first_version: int, last_version: int) -> Api:
    def load() -> Handler:
        name = key.name.lower()
        return cast("Handler", getattr(importlib.import_module(f"blumfeld.broker.api.{name}"), name))

    return Api(key, first_version, last_version, load)


_ROWS = (
    _api(ApiKey.PRODUCE, 0, 13),  # 0–2 are advertised but rejected (KAFKA-18659)
    _api(ApiKey.FETCH, 4, 18),
    _api(ApiKey.LIST_OFFSETS, 1, 11),
    _api(ApiKey.METADATA, 0, 13),
    _api(ApiKey.OFFSET_COMMIT, 2, 10),
    _api(ApiKey.OFFSET_FETCH, 1, 10),
    _api(ApiKey.FIND_COORDINATOR, 0, 6),
    _api(ApiKey.JOIN_GROUP, 0, 9),
    _api(ApiKey.HEARTBEAT, 0, 4),
    _api(ApiKey.LEAVE_GROUP, 0, 5),
    _api(ApiKey.SYNC_GROUP, 0, 5),
    _api(ApiKey.DESCRIBE_GROUPS, 0, 6),
    _api(ApiKey.LIST_GROUPS, 0, 5),
    _api(ApiKey.SASL_HANDSHAKE, 0, 1),
    _api(ApiKey.API_VERSIONS, 0, 5),
    _api(ApiKey.CREATE_TOPICS, 2, 7),
    _api(ApiKey.DELETE_TOPICS, 1, 6),
    _api(ApiKey.DELETE_RECORDS, 0, 2),
    _api(ApiKey.INIT_PRODUCER_ID, 0, 5),
    _api(ApiKey.OFFSET_FOR_LEADER_EPOCH, 2, 4),
    _api(ApiKey.ADD_PARTITIONS_TO_TXN, 0, 5),
    _api(ApiKey.ADD_OFFSETS_TO_TXN, 0, 4),
    _api(ApiKey.END_TXN, 0, 5),
    _api(ApiKey.WRITE_TXN_MARKERS, 1, 2),
    _api(ApiKey.TXN_OFFSET_COMMIT, 0, 6),
    _api(ApiKey.DESCRIBE_ACLS, 1, 3),
    _api(ApiKey.CREATE_ACLS, 1, 3),
    _api(ApiKey.DELETE_ACLS, 1, 3),
    _api(ApiKey.DESCRIBE_CONFIGS, 1, 4),
    _api(ApiKey.ALTER_CONFIGS, 0, 2),
    _api(ApiKey.ALTER_REPLICA_LOG_DIRS, 1, 2),
    _api(ApiKey.DESCRIBE_LOG_DIRS, 1, 5),
    _api(ApiKey.SASL_AUTHENTICATE, 0, 2),
    _api(ApiKey.CREATE_PARTITIONS, 0, 3),
    _api(ApiKey.CREATE_DELEGATION_TOKEN, 1, 3),
    _api(ApiKey.RENEW_DELEGATION_TOKEN, 1, 2),
    _api(ApiKey.EXPIRE_DELEGATION_TOKEN, 1, 2),
    _api(ApiKey.DESCRIBE_DELEGATION_TOKEN, 1, 3),
    _api(ApiKey.DELETE_GROUPS, 0, 3),
    _api(ApiKey.ELECT_LEADERS, 0, 2),
    _api(ApiKey.INCREMENTAL_ALTER_CONFIGS, 0, 1),
    _api(ApiKey.ALTER_PARTITION_REASSIGNMENTS, 0, 1),
    _api(ApiKey.LIST_PARTITION_REASSIGNMENTS, 0, 0),
    _api(ApiKey.OFFSET_DELETE, 0, 0),
    _api(ApiKey.DESCRIBE_CLIENT_QUOTAS, 0, 1),
    _api(ApiKey.ALTER_CLIENT_QUOTAS, 0, 1),
    _api(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0),
    _api(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, 0, 0),
    _api(ApiKey.DESCRIBE_QUORUM, 0, 2),
    _api(ApiKey.UPDATE_FEATURES, 0, 2),
    _api(ApiKey.DESCRIBE_CLUSTER, 0, 2),
    _api(ApiKey.DESCRIBE_PRODUCERS, 0, 0),
    _api(ApiKey.UNREGISTER_BROKER, 0, 0),
    _api(ApiKey.DESCRIBE_TRANSACTIONS, 0, 0),
    _api(ApiKey.LIST_TRANSACTIONS, 0, 2),
    _api(ApiKey.CONSUMER_GROUP_HEARTBEAT, 0, 1),
    _api(ApiKey.CONSUMER_GROUP_DESCRIBE, 0, 1),
    _api(ApiKey.LIST_CONFIG_RESOURCES, 0, 1),
    _api(ApiKey.DESCRIBE_TOPIC_PARTITIONS, 0, 0),
    _api(ApiKey.SHARE_GROUP_HEARTBEAT, 1, 1),
    _api(ApiKey.SHARE_GROUP_DESCRIBE, 1, 1),
    _api(ApiKey.SHARE_FETCH, 1, 2),
    _api(ApiKey.SHARE_ACKNOWLEDGE, 1, 2),
    _api(ApiKey.ADD_RAFT_VOTER, 0, 1),
    _api(ApiKey.REMOVE_RAFT_VOTER, 0, 0),
    _api(ApiKey.INITIALIZE_SHARE_GROUP_STATE, 0, 0),
    _api(ApiKey.READ_SHARE_GROUP_STATE, 0, 0),
    _api(ApiKey.WRITE_SHARE_GROUP_STATE, 0, 1),
    _api(ApiKey.DELETE_SHARE_GROUP_STATE, 0, 0),
    _api(ApiKey.READ_SHARE_GROUP_STATE_SUMMARY, 0, 1),
    _api(ApiKey.STREAMS_GROUP_HEARTBEAT, 0, 1),
    _api(ApiKey.STREAMS_GROUP_DESCRIBE, 0, 1),
    _api(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, 0, 1),
    _api(ApiKey.ALTER_SHARE_GROUP_OFFSETS, 0, 0),
    _api(ApiKey.DELETE_SHARE_GROUP_OFFSETS, 0, 0),
    _api(ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE, 0, 0),
    _api(ApiKey.UNREGISTER_CONTROLLER, 0, 0),
)

SERVED = MappingProxyType({int(api.key): api for api in _ROWS})
