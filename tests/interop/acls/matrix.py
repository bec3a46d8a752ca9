"""Defines the rows of the authorization matrix and runs them.

No client authenticates: every principal is User:ANONYMOUS, and ACLs distinguish clients by host. The administrator
connects from 127.0.0.1. Each row has its own source address, which holds the row's ACLs, and is also sent from an
address without ACLs. All ACLs can therefore be created up front, and rows do not affect each other.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.messages.create_acls import CreateAclsRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.describe_acls import DescribeAclsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.security.acls import CLUSTER_NAME, Operation, PatternType, Permission, ResourceType
from tests.helpers.raw import Closed, Raw
from tests.helpers.waiting import wait_until
from tests.interop.differential.records import batch
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka

ADMIN = "127.0.0.1"
UNAUTHORIZED_HOST = "127.9.0.1"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",  # until the administrator's ACLs exist
    "auto.create.topics.enable": "true",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "group.initial.rebalance.delay.ms": "0",
}
TIMEOUT_S = 30.0
TOPICS = ("t", "u", "gone", "gone2", "gone3")
CLOSED = "closed"
RECORDED = Path(__file__).parent / "recorded.json"
"""The recorded responses of Apache Kafka."""
IDENTIFYING = (
    "name",
    "topic",
    "topic_name",
    "resource_name",
    "key",
    "group_id",
    "transactional_id",
    "partition_index",
    "partition",
    "partition_id",
    "index",
)

T0: dict[str, Any] = {"partition_index": 0}


class Row(NamedTuple):
    """A request and the ACLs granted for it. `allow` has the form `operation type name, ...`."""

    name: str
    key: ApiKey
    version: int
    fields: dict[str, Any]
    allow: str
    on_controller: bool = False


def topics(field: str = "name", **partition: Any) -> list[dict[str, Any]]:
    """Return entries for topic `t` and for topic `u`, on which most rows have no permissions."""
    return [{field: name, "partitions": [partition]} for name in ("t", "u")]


def indexes(field: str = "name", inner: str = "partition_indexes") -> list[dict[str, Any]]:
    return [{field: name, inner: [0]} for name in ("u", "t")]


def by_id(partitions: list[Any]) -> list[dict[str, Any]]:
    return [{"topic_id": f"id of {name}", "partitions": partitions} for name in ("u", "t")]


def produced(acks: int = 1, of: dict[str, Any] | None = None, **more: Any) -> dict[str, Any]:
    data = [{"name": name, "partition_data": [{"index": 0, "records": batch(**(of or {}))}]} for name in ("u", "t")]
    return {"acks": acks, "timeout_ms": 10_000, "topic_data": data, **more}


def _produce() -> Iterator[Row]:
    key = ApiKey.PRODUCE
    yield Row("produce", key, 9, produced(), "write topic t")
    yield Row("produce to one by prefix", key, 3, produced(), "write topic t*")
    yield Row("produce without an answer", key, 9, produced(0), "write topic t")
    ids = produced()
    ids["topic_data"] = [
        {"topic_id": f"id of {name}", "partition_data": data["partition_data"]}
        for name, data in zip(("u", "t"), ids["topic_data"], strict=True)
    ]
    yield Row("produce by id", key, 13, ids, "write topic t")
    transactional = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0, "transactional": True}
    yield Row("produce for a transaction", key, 9, produced(of=transactional, transactional_id="x"), "write topic t")


def _rows() -> Iterator[Row]:
    A = ApiKey  # noqa: N806
    yield from _produce()
    read = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}
    some = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 1000}
    yield Row("fetch", A.FETCH, 12, {**some, "topics": topics("topic", **read)}, "read topic t")
    yield Row(
        "fetch in a session",
        A.FETCH,
        12,
        {**some, "session_epoch": 0, "topics": topics("topic", **read)},
        "read topic t",
    )
    yield Row("fetch by id", A.FETCH, 17, {**some, "topics": by_id([read])}, "read topic t")
    follower = {**some, "replica_id": 1, "topics": topics("topic", **read)}
    yield Row("fetch as a follower", A.FETCH, 12, follower, "read topic t")
    looked = topics(**T0, timestamp=-1)
    yield Row("list offsets", A.LIST_OFFSETS, 7, {"replica_id": -1, "topics": looked}, "describe topic t")
    yield Row("list offsets, who reads", A.LIST_OFFSETS, 7, {"replica_id": -1, "topics": looked}, "read topic t")
    epochs = {"replica_id": -1, "topics": topics("topic", partition=0, leader_epoch=0)}
    yield Row("offset for leader epoch", A.OFFSET_FOR_LEADER_EPOCH, 4, epochs, "describe topic t")
    yield Row("offset for leader epoch, a broker", A.OFFSET_FOR_LEADER_EPOCH, 4, epochs, "cluster_action cluster")
    deleted = {"topics": topics(**T0, offset=0), "timeout_ms": 10_000}
    yield Row("delete records", A.DELETE_RECORDS, 2, deleted, "delete topic t")
    yield Row("describe producers", A.DESCRIBE_PRODUCERS, 0, {"topics": indexes()}, "read topic t")

    # Topics
    named = [{"name": name} for name in ("u", "t")]
    asked = {"include_topic_authorized_operations": True, "include_cluster_authorized_operations": True}
    yield Row("metadata of all", A.METADATA, 10, {"topics": None, **asked}, "describe topic t, describe cluster")
    yield Row("metadata of all, the old way", A.METADATA, 0, {"topics": []}, "describe topic t")
    yield Row("metadata by name", A.METADATA, 9, {"topics": named, "allow_auto_topic_creation": False}, "alter topic t")
    yield Row(
        "metadata by id",
        A.METADATA,
        12,
        {"topics": [{"topic_id": f"id of {n}"} for n in ("u", "t")]},
        "describe topic t",
    )
    new = {"topics": [{"name": "new1"}, {"name": "new2"}], "allow_auto_topic_creation": True}
    yield Row("metadata of what is not there", A.METADATA, 9, new, "describe topic new1")
    unseen = {"topics": [{"name": "nothing"}, {"name": "u"}], "allow_auto_topic_creation": False}
    yield Row("metadata tells nothing of what is hidden", A.METADATA, 9, unseen, "describe topic t")
    yield Row("describe topic partitions", A.DESCRIBE_TOPIC_PARTITIONS, 0, {"topics": named}, "describe topic t")
    yield Row("describe all topic partitions", A.DESCRIBE_TOPIC_PARTITIONS, 0, {"topics": []}, "write topic t")
    operations = {"include_cluster_authorized_operations": True}
    yield Row("describe cluster", A.DESCRIBE_CLUSTER, 1, operations, "describe cluster, create cluster")
    yield Row("describe cluster, who may not", A.DESCRIBE_CLUSTER, 1, operations, "create cluster")
    created = {
        "topics": [
            {"name": name, "num_partitions": 1, "replication_factor": 1} for name in ("made", "not made", "not.made")
        ],
        "validate_only": True,
    }
    yield Row("create topics", A.CREATE_TOPICS, 5, created, "create topic made")
    yield Row(
        "create topics and see them", A.CREATE_TOPICS, 5, created, "create topic made, describe_configs topic made"
    )
    yield Row("create topics of the cluster", A.CREATE_TOPICS, 7, created, "create cluster")
    gone = {"topic_names": ["u", "gone", "nothing", "gone3"], "timeout_ms": 10_000}
    yield Row(
        "delete topics", A.DELETE_TOPICS, 5, gone, "delete topic gone, describe topic nothing, describe topic gone3"
    )
    ids = [{"name": None, "topic_id": f"id of {name}"} for name in ("u", "gone2", "gone3")]
    yield Row(
        "delete topics by id",
        A.DELETE_TOPICS,
        6,
        {"topics": ids, "timeout_ms": 10_000},
        "delete topic gone2, describe topic gone3",
    )
    grown = [{"name": name, "count": 2, "assignments": None} for name in ("u", "t")]
    more = {"topics": grown, "timeout_ms": 10_000, "validate_only": True}
    yield Row("create partitions", A.CREATE_PARTITIONS, 3, more, "alter topic t")

    # Configs
    resources = [(2, "u"), (2, "t"), (4, "1"), (32, "g"), (16, "m"), (8, "1")]
    kinds = [{"resource_type": kind, "resource_name": name} for kind, name in resources]
    configs = {"resources": [{**kind, "configuration_keys": ["retention.ms"]} for kind in kinds]}
    yield Row("describe configs", A.DESCRIBE_CONFIGS, 4, configs, "describe_configs topic t")
    yield Row(
        "describe configs, who alters", A.DESCRIBE_CONFIGS, 4, configs, "alter_configs cluster, alter_configs group g"
    )
    changes = {"resources": [{**kind, "configs": []} for kind in kinds], "validate_only": True}
    yield Row(
        "alter configs a little",
        A.INCREMENTAL_ALTER_CONFIGS,
        1,
        changes,
        "alter_configs topic t, alter_configs group g",
    )
    yield Row("alter configs a little, of brokers", A.INCREMENTAL_ALTER_CONFIGS, 1, changes, "alter_configs cluster")
    old = {"resources": [{**kind, "configs": []} for kind in kinds[:5]], "validate_only": True}
    yield Row("alter configs", A.ALTER_CONFIGS, 2, old, "alter_configs topic t")
    yield Row("list config resources", A.LIST_CONFIG_RESOURCES, 1, {"resource_types": [16]}, "describe_configs cluster")

    # Groups
    for version in (3, 4):
        found = {"key_type": 0, "key": "g"} if version < 4 else {"key_type": 0, "coordinator_keys": ["h", "g"]}
        yield Row(f"find coordinator of a group {version}", A.FIND_COORDINATOR, version, found, "describe group g")
        found = {"key_type": 1, "key": "x"} if version < 4 else {"key_type": 1, "coordinator_keys": ["y", "x"]}
        yield Row(
            f"find coordinator of a transaction {version}",
            A.FIND_COORDINATOR,
            version,
            found,
            "write transactional_id x",
        )
    share = {"key_type": 2, "coordinator_keys": ["g:AAAAAAAAAAAAAAAAAAAAAA:0"]}
    yield Row("find coordinator of a share state", A.FIND_COORDINATOR, 6, share, "describe group g")
    protocols = [{"name": "range", "metadata": b""}]
    joining = {"group_id": "g", "session_timeout_ms": 10_000, "rebalance_timeout_ms": 10_000, "member_id": "m"}
    yield Row(
        "join group", A.JOIN_GROUP, 6, {**joining, "protocol_type": "consumer", "protocols": protocols}, "read group g"
    )
    member = {"group_id": "g", "generation_id": 1, "member_id": "m"}
    yield Row("sync group", A.SYNC_GROUP, 5, {**member, "protocol_type": "a", "protocol_name": "b"}, "read group g")
    yield Row("sync group without a protocol", A.SYNC_GROUP, 5, member, "describe group g")
    yield Row("heartbeat", A.HEARTBEAT, 4, member, "read group g")
    yield Row("heartbeat, who may only look", A.HEARTBEAT, 4, member, "describe group g")
    yield Row("leave group", A.LEAVE_GROUP, 2, {"group_id": "g", "member_id": "m"}, "read group g")
    beat = {"group_id": "c", "member_id": "m", "member_epoch": 7}
    yield Row("consumer group heartbeat", A.CONSUMER_GROUP_HEARTBEAT, 0, beat, "read group c")
    subscribing = {
        **beat,
        "member_epoch": 0,
        "rebalance_timeout_ms": 1000,
        "topic_partitions": [],
        "subscribed_topic_names": ["t", "u"],
    }
    yield Row(
        "consumer group heartbeat with topics",
        A.CONSUMER_GROUP_HEARTBEAT,
        0,
        subscribing,
        "read group c, describe topic t",
    )
    yield Row("share group heartbeat", A.SHARE_GROUP_HEARTBEAT, 1, {**beat, "group_id": "s"}, "read group s")
    shared = {"group_id": "s", "member_id": "m", "member_epoch": 0, "subscribed_topic_names": ["t", "u"]}
    yield Row("share group heartbeat with topics", A.SHARE_GROUP_HEARTBEAT, 1, shared, "read group s, describe topic t")
    yield Row("streams group heartbeat", A.STREAMS_GROUP_HEARTBEAT, 0, {**beat, "group_id": "k"}, "read group k")
    topology = {"epoch": 0, "subtopologies": [{"subtopology_id": "0", "source_topics": ["t", "u"]}]}
    starting = {"group_id": "k", "member_id": "m", "member_epoch": 0, "process_id": "p", "topology": topology}
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": [], "rebalance_timeout_ms": 1000}
    yield Row(
        "streams group heartbeat with topics",
        A.STREAMS_GROUP_HEARTBEAT,
        0,
        {**starting, **tasks},
        "read group k, describe topic t",
    )
    description = {"group_id": "k", "member_id": "m"}
    yield Row("topology description", A.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE, 0, description, "read group k")
    yield Row("list groups", A.LIST_GROUPS, 4, {}, "describe group kept")
    yield Row("list groups, all", A.LIST_GROUPS, 4, {}, "describe cluster")
    operations = {"include_authorized_operations": True}
    yield Row("describe groups", A.DESCRIBE_GROUPS, 5, {"groups": ["h", "kept"], **operations}, "read group kept")
    for key in (A.CONSUMER_GROUP_DESCRIBE, A.SHARE_GROUP_DESCRIBE, A.STREAMS_GROUP_DESCRIBE):
        version = 1 if key is A.SHARE_GROUP_DESCRIBE else 0
        groups = {"group_ids": ["h", "g"], **operations}
        yield Row(key.name.lower().replace("_", " "), key, version, groups, "describe group g")
    yield Row("delete groups", A.DELETE_GROUPS, 2, {"groups_names": ["h", "g"]}, "delete group g")

    # Offsets
    commit = topics(**T0, committed_offset=1)
    both = "read group g, read topic t"
    yield Row("offset commit", A.OFFSET_COMMIT, 9, {"group_id": "g", "topics": commit}, both)
    yield Row("offset commit, the group alone", A.OFFSET_COMMIT, 9, {"group_id": "g", "topics": commit}, "read group g")
    yield Row("offset commit, topics alone", A.OFFSET_COMMIT, 9, {"group_id": "g", "topics": commit}, "read topic t")
    yield Row(
        "offset commit by id",
        A.OFFSET_COMMIT,
        10,
        {"group_id": "g", "topics": by_id([{**T0, "committed_offset": 1}])},
        both,
    )
    for version in (1, 2, 7):
        one = {"group_id": "kept", "topics": indexes()}
        yield Row(f"offset fetch {version}", A.OFFSET_FETCH, version, one, "describe group kept, describe topic t")
    yield Row(
        "offset fetch of all topics",
        A.OFFSET_FETCH,
        7,
        {"group_id": "kept", "topics": None},
        "describe group kept, describe topic t",
    )
    several = [{"group_id": name, "topics": indexes()} for name in ("h", "kept")]
    yield Row("offset fetch of groups", A.OFFSET_FETCH, 9, {"groups": several}, "describe group kept, describe topic t")
    everything = {"groups": [{"group_id": "kept", "topics": None}]}
    yield Row("offset fetch of all topics, now", A.OFFSET_FETCH, 9, everything, "read group kept, describe topic u")
    yield Row(
        "offset delete",
        A.OFFSET_DELETE,
        0,
        {"group_id": "kept", "topics": topics(partition_index=7)},
        "delete group kept, read topic t",
    )
    yield Row("describe share offsets", A.DESCRIBE_SHARE_GROUP_OFFSETS, 0,
              {"groups": [{"group_id": n, "topics": indexes("topic_name", "partitions")} for n in ("h", "s")]},
              "describe group s, describe topic t")  # fmt: skip
    altered = {"group_id": "s", "topics": topics("topic_name", **T0, start_offset=0)}
    yield Row("alter share offsets", A.ALTER_SHARE_GROUP_OFFSETS, 0, altered, "read group s")
    yield Row(
        "delete share offsets",
        A.DELETE_SHARE_GROUP_OFFSETS,
        0,
        {"group_id": "s", "topics": [{"topic_name": "t"}]},
        "delete group s",
    )

    # Transactions
    producer = {"producer_id": 1, "producer_epoch": 0}
    transaction = {"transactional_id": "x", **producer}
    init = {"transactional_id": None, "transaction_timeout_ms": 1000}
    yield Row("init producer id", A.INIT_PRODUCER_ID, 4, init, "write topic anything*")
    yield Row("init producer id of the cluster", A.INIT_PRODUCER_ID, 4, init, "idempotent_write cluster")
    yield Row("init producer id, who only reads", A.INIT_PRODUCER_ID, 4, init, "read topic t")
    yield Row(
        "init producer id of a transaction",
        A.INIT_PRODUCER_ID,
        4,
        {**init, "transactional_id": "z"},
        "write transactional_id z",
    )
    added = {f"v3_and_below_{name}": value for name, value in transaction.items()}
    added["v3_and_below_topics"] = indexes(inner="partitions")
    yield Row("add partitions", A.ADD_PARTITIONS_TO_TXN, 3, added, "write transactional_id x, write topic t")
    yield Row("add partitions, the id alone", A.ADD_PARTITIONS_TO_TXN, 3, added, "write transactional_id x")
    batched = {"transactions": [{**transaction, "topics": indexes(inner="partitions")}]}
    yield Row(
        "add partitions, not a broker", A.ADD_PARTITIONS_TO_TXN, 4, batched, "write transactional_id x, write topic *"
    )
    offsets = {**transaction, "group_id": "g"}
    yield Row("add offsets", A.ADD_OFFSETS_TO_TXN, 3, offsets, "write transactional_id x, read group g")
    yield Row("add offsets, the id alone", A.ADD_OFFSETS_TO_TXN, 3, offsets, "write transactional_id x")
    yield Row("end txn", A.END_TXN, 3, {**transaction, "committed": True}, "write transactional_id x")
    yield Row(
        "txn offset commit",
        A.TXN_OFFSET_COMMIT,
        3,
        {**offsets, "topics": commit},
        "write transactional_id x, read group g",
    )
    yield Row(
        "txn offset commit by id",
        A.TXN_OFFSET_COMMIT,
        6,
        {**offsets, "topics": by_id([{**T0, "committed_offset": 1}])},
        "write transactional_id x, read group g, read topic t",
    )
    marker = {**producer, "transaction_result": True, "topics": indexes(), "coordinator_epoch": 0}
    yield Row("write txn markers", A.WRITE_TXN_MARKERS, 1, {"markers": [marker]}, "write topic t, describe cluster")
    yield Row(
        "describe transactions",
        A.DESCRIBE_TRANSACTIONS,
        0,
        {"transactional_ids": ["y", "x"]},
        "describe transactional_id x",
    )
    yield Row("list transactions", A.LIST_TRANSACTIONS, 0, {}, "describe transactional_id kept")

    # Share groups
    sharing = {"group_id": "s", "member_id": "m", "share_session_epoch": 0}
    sharing_some = {**sharing, "max_wait_ms": 0, "min_bytes": 0, "max_records": 1, "batch_size": 1}
    yield Row("share fetch", A.SHARE_FETCH, 1, {**sharing_some, "topics": by_id([T0])}, "read group s")
    yield Row("share fetch, topics alone", A.SHARE_FETCH, 1, {**sharing_some, "topics": by_id([T0])}, "read topic *")
    yield Row("share acknowledge", A.SHARE_ACKNOWLEDGE, 1, {**sharing, "topics": by_id([T0])}, "read group s")
    state = {"group_id": "s", "topics": by_id([{"partition": 0}])}
    for key in (
        A.INITIALIZE_SHARE_GROUP_STATE,
        A.READ_SHARE_GROUP_STATE,
        A.WRITE_SHARE_GROUP_STATE,
        A.DELETE_SHARE_GROUP_STATE,
        A.READ_SHARE_GROUP_STATE_SUMMARY,
    ):
        yield Row(key.name.lower().replace("_", " "), key, 0, state, "read group s, alter cluster")

    # The cluster
    yield Row("describe log dirs", A.DESCRIBE_LOG_DIRS, 4, {"topics": []}, "describe cluster")
    elsewhere = {"path": "/nowhere", "topics": indexes(inner="partitions")}
    yield Row("alter log dirs", A.ALTER_REPLICA_LOG_DIRS, 2, {"dirs": [elsewhere]}, "alter cluster")
    election = {"election_type": 0, "topic_partitions": [{"topic": "t", "partitions": [0]}], "timeout_ms": 10_000}
    moved = {"topics": topics(**T0, replicas=[1]), "timeout_ms": 10_000}
    quorum = {"topics": [{"topic_name": "__cluster_metadata", "partitions": [T0]}]}
    acl = {"resource_type_filter": 6, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
    no_acl = {"resource_name_filter": "-", "principal_filter": None, "host_filter": None}
    wrong_acl = {"resource_type": 4, "resource_name": "wrong", "principal": "User:a", "host": "*", "operation": 3}
    for on_controller in (False, True):
        where = " of a controller" if on_controller else ""
        for name, key, version, fields, operation in (
            ("elect leaders", A.ELECT_LEADERS, 2, election, "alter"),
            ("alter reassignments", A.ALTER_PARTITION_REASSIGNMENTS, 0, moved, "alter"),
            ("list reassignments", A.LIST_PARTITION_REASSIGNMENTS, 0, {"topics": indexes()}, "describe"),
            ("describe quorum", A.DESCRIBE_QUORUM, 0, quorum, "describe"),
            ("update features", A.UPDATE_FEATURES, 1, {"validate_only": True}, "alter"),
            ("unregister broker", A.UNREGISTER_BROKER, 0, {"broker_id": 77}, "alter"),
            ("unregister controller", A.UNREGISTER_CONTROLLER, 0, {"controller_id": 77}, "alter"),
            ("add a voter", A.ADD_RAFT_VOTER, 0, {"voter_id": 77, "listeners": []}, "alter"),
            ("remove a voter", A.REMOVE_RAFT_VOTER, 0, {"voter_id": 77}, "alter"),
            ("describe acls", A.DESCRIBE_ACLS, 3, {**acl, **no_acl}, "describe"),
            ("create acls", A.CREATE_ACLS, 3, {"creations": [{**wrong_acl, "permission_type": 3}]}, "alter"),
            ("delete acls", A.DELETE_ACLS, 3, {"filters": [{**acl, **no_acl}]}, "alter"),
        ):
            yield Row(name + where, key, version, fields, f"{operation} cluster", on_controller)

    # Quotas, SCRAM credentials and delegation tokens
    rate = {
        "entity": [{"entity_type": "user", "entity_name": "a"}],
        "ops": [{"key": "producer_byte_rate", "value": 1.0}],
    }
    password = {"deletions": [{"name": "nobody", "mechanism": 1}], "upsertions": []}
    of_another = {"owner_principal_type": "User", "owner_principal_name": "bob", "renewers": [], "max_lifetime_ms": -1}
    yield Row("describe quotas", A.DESCRIBE_CLIENT_QUOTAS, 1, {"components": []}, "describe_configs cluster")
    yield Row("describe passwords", A.DESCRIBE_USER_SCRAM_CREDENTIALS, 0, {"users": None}, "describe cluster")
    yield Row("describe tokens", A.DESCRIBE_DELEGATION_TOKEN, 3, {"owners": None}, "describe delegation_token *")
    secrets = (
        Row(
            "alter quotas",
            A.ALTER_CLIENT_QUOTAS,
            1,
            {"entries": [rate], "validate_only": True},
            "alter_configs cluster",
        ),
        Row("alter passwords", A.ALTER_USER_SCRAM_CREDENTIALS, 0, password, "alter cluster"),
        Row("create a token of another", A.CREATE_DELEGATION_TOKEN, 3, of_another, "create_tokens user User:bob"),
        Row("renew a token", A.RENEW_DELEGATION_TOKEN, 2, {"hmac": b"?"}, "describe cluster"),
        Row("expire a token", A.EXPIRE_DELEGATION_TOKEN, 2, {"hmac": b"?"}, "describe cluster"),
    )
    yield from secrets

    # Requests sent to a controller
    kept = {"topic_names": ["u", "nothing", "gone3"], "timeout_ms": 10_000}
    alike = (
        Row("delete topics", A.DELETE_TOPICS, 5, kept, "describe topic gone3"),
        Row("create partitions", A.CREATE_PARTITIONS, 3, more, "alter topic t"),
        Row("alter configs", A.ALTER_CONFIGS, 2, old, "alter_configs topic t"),
        Row("alter configs a little", A.INCREMENTAL_ALTER_CONFIGS, 1, changes, "alter_configs topic t"),
    )
    for row in (*secrets, *alike):
        yield row._replace(name=f"{row.name} of a controller", on_controller=True)
    yield Row("create topics of a controller", A.CREATE_TOPICS, 5, created, "create topic made", on_controller=True)
    yield Row(
        "describe configs of a controller",
        A.DESCRIBE_CONFIGS,
        4,
        {"resources": configs["resources"][:2]},
        "describe_configs topic t",
        on_controller=True,
    )
    yield Row(
        "describe cluster of a controller",
        A.DESCRIBE_CLUSTER,
        1,
        {"endpoint_type": 2},
        "describe cluster",
        on_controller=True,
    )
    nothing: dict[str, Any] = {}
    internal: tuple[tuple[ApiKey, int, dict[str, Any]], ...] = (
        (A.FETCH, 17, {"topics": [{"topic_id": bytes(15) + b"\1", "partitions": [read]}]}),
        (A.FETCH_SNAPSHOT, 1, nothing),
        (A.VOTE, 1, nothing),
        (A.BEGIN_QUORUM_EPOCH, 1, nothing),
        (A.END_QUORUM_EPOCH, 1, nothing),
        (A.BROKER_REGISTRATION, 4, {"broker_id": 77}),
        (A.BROKER_HEARTBEAT, 1, {"broker_id": 77}),
        (A.ALTER_PARTITION, 3, {"broker_id": 77}),
        (A.ALLOCATE_PRODUCER_IDS, 0, {"broker_id": 77}),
        (A.CONTROLLER_REGISTRATION, 0, {"controller_id": 77}),
        (A.ASSIGN_REPLICAS_TO_DIRS, 0, {"broker_id": 77}),
        (A.UPDATE_RAFT_VOTER, 0, nothing),
        (A.ENVELOPE, 0, {"request_data": b"", "client_host_address": bytes(4)}),
    )
    for key, version, fields in internal:
        name = key.name.lower().replace("_", " ")
        yield Row(
            f"{name} of a controller", key, version, fields, "alter cluster, describe cluster", on_controller=True
        )


ROWS = tuple(_rows())


# --- Running the matrix ---


def run_matrix_on_kafka(directory: Path) -> dict[str, dict[str, Any]]:
    """Start Apache Kafka and run the matrix against it. Requires Java."""
    with ApacheKafka(directory, require_java(), properties=SETTINGS) as kafka:
        return run_matrix(kafka.bootstrap_servers, f"127.0.0.1:{kafka.controller_port}")


def run_matrix(broker: str, controller: str) -> dict[str, dict[str, Any]]:
    """Return, for each row, the responses to a client without ACLs and to a client with the row's ACLs."""
    topic_ids = _prepare(broker)
    names = {topic_id: name.removeprefix("id of ") for name, topic_id in topic_ids.items()}
    responses: dict[str, dict[str, Any]] = {row.name: {} for row in ROWS}
    assert len(responses) == len(ROWS), "two rows have the same name"
    for credentials in ("stranger", "allowed"):
        for index, row in enumerate(ROWS):
            host = UNAUTHORIZED_HOST if credentials == "stranger" else _host(index)
            address = controller if row.on_controller else broker
            responses[row.name][credentials] = _send(
                address, host, _build_struct(request_class(row.key), row.fields, topic_ids), row.version, names
            )
    return responses


def _host(index: int) -> str:
    return f"127.1.{index // 200}.{index % 200 + 1}"


def _send(address: str, host: str, request: Any, version: int, names: dict[bytes, str]) -> Any:
    with BoundConnection(address, host) as raw:
        try:
            return summarize_response(raw.ask(request, version), version, names)
        except Closed:
            return CLOSED
        except TimeoutError:
            return "silence"


class BoundConnection(Raw):
    """A connection bound to a given loopback source address."""

    def __init__(self, address: str, host: str) -> None:
        server, _, port = address.rpartition(":")
        self._socket = socket.create_connection((server, int(port)), 5.0, (host, 0))
        self._received = b""
        self._next_id = 0


def summarize_response(struct: Any, version: int, names: dict[bytes, str]) -> Any:
    """Reduce a response to its error codes and authorized operations, keyed by resource name."""
    found: dict[str, Any] = {}
    for field in type(struct).fields:
        if version not in field.versions or field.name in ("brokers", "node_endpoints", "configs", "members"):
            continue
        value = getattr(struct, field.name)
        if field.name.endswith("error_code"):
            found[field.name] = ErrorCode(value).name
        elif field.name.endswith("authorized_operations"):
            found[field.name] = value
        elif field.is_array and isinstance(field.type, type):
            for item in value or ():
                found[f"{field.name} {_identity(item, len(found), names)}"] = summarize_response(item, version, names)
    return found


def _identity(item: Any, index: int, names: dict[bytes, str]) -> str:
    if getattr(item, "topic_id", None) in names:
        return names[item.topic_id]
    for name in IDENTIFYING:
        value = getattr(item, name, None)
        if value not in (None, ""):
            return f"{value} {item.resource_type}" if name == "resource_name" else str(value)
    return str(index)


def _build_struct(kind: Any, fields: Any, topic_ids: dict[str, bytes]) -> Any:
    """Build a struct from nested dictionaries, replacing `id of t` with the ID of topic `t`."""
    result = kind()
    types = {field.name: field for field in kind.fields}
    for name, value in fields.items():
        field = types[name]
        if isinstance(field.type, type) and value is not None:
            value = (
                [_build_struct(field.type, item, topic_ids) for item in value]
                if field.is_array
                else _build_struct(field.type, value, topic_ids)
            )
        setattr(result, name, topic_ids[value] if isinstance(value, str) and value in topic_ids else value)
    return result


def _prepare(broker: str) -> dict[str, bytes]:
    """Create the topics, a group with committed offsets, the coordinators and all ACLs. Return the topic IDs."""
    with Raw(broker, TIMEOUT_S) as admin:
        create = CreateTopicsRequest.Topic
        result = admin.ask(
            CreateTopicsRequest(
                topics=[
                    create(name=n, num_partitions=1, replication_factor=1, assignments=[], configs=[]) for n in TOPICS
                ]
            ),
            5,
        )
        assert not any(topic.error_code for topic in result.topics)
        for kind, key in ((0, "g"), (1, "x")):
            wait_until(partial(_has_coordinator, admin, kind, key))
        wait_until(lambda: _commit(admin) == 0)
        wait_until(
            lambda: admin.ask(InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=0), 4).error_code == 0
        )
        acls = [
            _acl(f"all {kind} {'*' if kind != 'cluster' else ''}".strip(), ADMIN)
            for kind in ("topic", "group", "cluster", "transactional_id", "delegation_token")
        ]
        for index, row in enumerate(ROWS):
            acls += [_acl(text, _host(index)) for text in row.allow.split(", ")]
        response = admin.ask(CreateAclsRequest(creations=acls), 3)
        assert not any(result.error_code for result in response.results)
        every: dict[str, Any] = dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        numbers = ("resource_type_filter", "pattern_type_filter", "operation", "permission_type")
        everything = _build_struct(DescribeAclsRequest, every | dict.fromkeys(numbers, 1), {})
        wait_until(lambda: sum(len(r.acls) for r in admin.ask(everything, 3).resources) == len({repr(a) for a in acls}))
        metadata = admin.ask(MetadataRequest(topics=None), 12)
        return {f"id of {topic.name}": topic.topic_id for topic in metadata.topics}


def _has_coordinator(admin: Raw, kind: int, key: str) -> bool:
    response = admin.ask(FindCoordinatorRequest(key_type=kind, coordinator_keys=[key]), 4)
    return bool(response.coordinators[0].error_code == ErrorCode.NONE)


def _commit(admin: Raw) -> int:
    module = import_module("blumfeld.protocol.messages.offset_commit")
    fields = {"group_id": "kept", "topics": topics(**T0, committed_offset=1)}
    response = admin.ask(_build_struct(module.OffsetCommitRequest, fields, {}), 8)
    return max(int(p.error_code) for topic in response.topics for p in topic.partitions)


def _acl(text: str, host: str) -> CreateAclsRequest.Creation:
    operation, kind, *names = text.split()
    name = names[0] if names else CLUSTER_NAME
    prefixed = len(name) > 1 and name.endswith("*")
    return CreateAclsRequest.Creation(
        resource_type=ResourceType[kind.upper()],
        resource_name=name.removesuffix("*") if prefixed else name,
        resource_pattern_type=PatternType.PREFIXED if prefixed else PatternType.LITERAL,
        principal="User:ANONYMOUS",
        host=host,
        operation=Operation[operation.upper()],
        permission_type=Permission.ALLOW,
    )
