"""The permissions that Apache Kafka requires for each request.

The rules come from Kafka's `KafkaApis`, `ControllerApis`, `AclApis`, `ConfigHelper` and `DelegationTokenManager`. Take
new ones from there too, and not from Blumfeld's guards. The requests refer to what `state.populate` creates.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey as A
from blumfeld.protocol.records import Record, build_batch
from tests.broker.middleware.authorization import state
from tests.broker.middleware.authorization.state import STREAMS_JOIN, lists, topology

BROKER, CONTROLLER = "PLAINTEXT", "CONTROLLER"
NEVER = "never"
"""A requirement that no ACL meets."""
PARTITION = {"partition_index": 0}
UNKNOWN_ID = b"\7" * 16


@dataclass
class Rule:
    key: A
    fields: dict
    needs: str = ""
    """The requirements in the order of Kafka's checks, as in `READ group g, CREATE cluster or CREATE topic t`."""
    case: str = ""
    since: int = 0
    until: int = 1_000
    listeners: tuple[str, ...] = (BROKER, CONTROLLER)
    error: ErrorCode | None = None
    """The error of a denial. By default it follows from the last resource in the failed requirement."""
    is_atomic: bool = False
    """Whether one denied topic fails the whole request."""
    only_with: dict[str, Callable] = field(default_factory=dict)
    """Requirements that cause no error. Each has a function of the broker and response, which says if it was met."""
    reports: str | None = None
    """The resource whose authorized operations the response contains."""
    before: Callable | None = None
    """A coroutine function that prepares the broker for each request, and may return more fields."""


def all_rules(names):
    """Return the rules. In a list of resources, a request contains `names("t")` for the resource `t`."""
    families = (_produce, _fetch, _metadata, _topics, _configs, _members, _groups, _offsets, _transactions, _shares)
    return [*(rule for family in families for rule in family(names)), *_tokens(), *_cluster()]


def _entries(names, *keys, **fields):
    return [dict.fromkeys(keys, name) | fields for name in names]


def _produce(names):
    def request(topics, transactional_id=None, **batch):
        data = [{"index": 0, "records": build_batch([Record(0, 0, None, b"")], **batch)}]
        topic_data = _entries(topics, "name", "topic_id", partition_data=data)
        return {"acks": 1, "transactional_id": transactional_id, "topic_data": topic_data}

    t, batch = names("t"), {"producer_id": 7_000, "producer_epoch": 0, "base_sequence": 0, "transactional": True}
    yield Rule(A.PRODUCE, request(t), "WRITE topic t")
    yield Rule(A.PRODUCE, request(["t"]) | {"acks": 0}, "WRITE topic t", "acks=0")
    yield Rule(A.PRODUCE, request(["missing"]), "WRITE topic missing", "unknown topic", until=12)
    yield Rule(A.PRODUCE, request([UNKNOWN_ID]), "", "unknown ID", since=13)
    yield Rule(A.PRODUCE, request([""]), "WRITE topic *", "empty name", until=12)
    yield Rule(A.PRODUCE, request(["t"], "x"), "WRITE topic t", "unused transactional ID")
    yield Rule(A.PRODUCE, request(t, "x", **batch), "WRITE transactional_id x, WRITE topic t", "transactional")
    mixed = request(["t"], "x")
    mixed["topic_data"] += request(["t"], **batch)["topic_data"]
    yield Rule(A.PRODUCE, mixed, "WRITE transactional_id x, WRITE topic t", "partly transactional")


def _fetch(names):
    t, on_broker = names("t"), {"listeners": (BROKER,)}
    fetch = {"topics": _entries(t, "topic", "topic_id", partitions=[{"partition": 0}])}
    yield Rule(A.FETCH, fetch, "READ topic t", **on_broker)
    yield Rule(A.FETCH, {}, "READ topic t", "in a session", since=7, before=state.open_fetch_session, **on_broker)
    for replica_id, needs in ((-2, "READ topic t"), (0, "CLUSTER_ACTION cluster"), (2, "CLUSTER_ACTION cluster")):
        fields = fetch | {"replica_id": replica_id, "replica_state": {"replica_id": replica_id}}
        error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        yield Rule(A.FETCH, fields, needs, f"replica {replica_id}", error=error, **on_broker)
    yield Rule(A.FETCH, fetch, "CLUSTER_ACTION cluster", listeners=(CONTROLLER,))
    topics = {"topics": _entries(t, "name", partitions=[PARTITION])}
    epochs = {"topics": _entries(t, "topic", partitions=[{"partition": 0}])}
    for case, replica in (("consumer", {"replica_id": -1}), ("follower", {"replica_id": 2})):
        yield Rule(A.LIST_OFFSETS, topics | replica, "DESCRIBE topic t", case)
        yield Rule(A.OFFSET_FOR_LEADER_EPOCH, epochs | replica, "CLUSTER_ACTION cluster or DESCRIBE topic t", case)
    yield Rule(A.DELETE_RECORDS, topics, "DELETE topic t")
    yield Rule(A.DESCRIBE_PRODUCERS, {"topics": _entries(t, "name", partition_indexes=[0])}, "READ topic t")
    yield Rule(A.DESCRIBE_PRODUCERS, {"topics": _entries(["?"], "name", partition_indexes=[0])}, "", "invalid name")


def _metadata(names):
    named, filtered = {"topics": _entries(names("t"), "name")}, {"DESCRIBE topic t": lists("t")}
    yield Rule(A.METADATA, named, "DESCRIBE topic t")
    yield Rule(A.METADATA, {"topics": _entries(names("t"), "topic_id", name=None)}, "DESCRIBE topic t", "ID", since=12)
    yield Rule(A.METADATA, {"topics": []}, "", "empty list", until=0, only_with=filtered)
    yield Rule(A.METADATA, {"topics": None}, "", "all", since=1, only_with=filtered)
    missing = {"topics": [{"name": "missing"}]}
    yield Rule(A.METADATA, missing | {"allow_auto_topic_creation": False}, "DESCRIBE topic missing", "unknown", since=4)
    needs = "DESCRIBE topic new, CREATE cluster or CREATE topic new"
    new = {"topics": [{"name": "new"}]}
    yield Rule(A.METADATA, new, needs, "implicit creation", since=3, until=3, before=state.delete_new_topic)
    yield Rule(A.METADATA, new, needs, "creation", since=13, before=state.delete_new_topic)
    of_topic = named | {"include_topic_authorized_operations": True}
    yield Rule(A.METADATA, of_topic, "DESCRIBE topic t", "topic operations", since=8, reports="topic t")
    of_cluster = {"include_cluster_authorized_operations": True}
    yield Rule(A.METADATA, of_cluster, "", "cluster operations", since=8, until=10, reports="cluster")
    yield Rule(A.DESCRIBE_CLUSTER, of_cluster, listeners=(BROKER,), reports="cluster")
    yield Rule(A.DESCRIBE_CLUSTER, {"endpoint_type": 2}, "ALTER cluster", listeners=(CONTROLLER,))
    yield Rule(A.DESCRIBE_TOPIC_PARTITIONS, named, "DESCRIBE topic t", reports="topic t")
    yield Rule(A.DESCRIBE_TOPIC_PARTITIONS, missing, "DESCRIBE topic missing", "unknown")
    yield Rule(A.DESCRIBE_TOPIC_PARTITIONS, {"topics": []}, "", "all", only_with=filtered)


def _topics(names):
    def create(topics):
        return {"topics": _entries(topics, "name", num_partitions=1, replication_factor=1), "validate_only": True}

    def delete(topics):
        return {"topic_names": topics, "topics": _entries(topics, "name")}

    needs = "CREATE cluster or CREATE topic missing"
    yield Rule(A.CREATE_TOPICS, create(names("missing")), needs)
    configs = {"DESCRIBE_CONFIGS topic missing": lambda _, response: response.topics[0].configs}
    yield Rule(A.CREATE_TOPICS, create(["missing"]), needs, "configs", since=5, only_with=configs)
    yield Rule(A.CREATE_TOPICS, create(["t"]) | {"validate_only": False}, "CREATE cluster or CREATE topic t", "exists")
    yield Rule(A.CREATE_TOPICS, create(["t", "t", "__cluster_metadata"]), "", "invalid")
    # Kafka also accepts DELETE on the cluster. Blumfeld deliberately does not (docs/reference/compatibility.md).
    describe, remove = "DESCRIBE topic old", "DELETE topic old"
    yield Rule(A.DELETE_TOPICS, delete(["old"]), f"{describe}, {remove}", before=state.create_old_topic)
    yield Rule(A.DELETE_TOPICS, delete(names("missing")), "DESCRIBE topic missing", "unknown")
    by_id = {"topics": [{"name": None, "topic_id": "old"}]}
    yield Rule(A.DELETE_TOPICS, by_id, remove, "ID", since=6, before=state.create_old_topic)
    yield Rule(A.DELETE_TOPICS, {"topics": [{"name": None, "topic_id": UNKNOWN_ID}]}, "", "unknown ID", since=6)
    grown = {"topics": _entries(names("t"), "name", count=2, assignments=None), "validate_only": True}
    yield Rule(A.CREATE_PARTITIONS, grown, "ALTER topic t")


def _configs(names):
    for case, resource_type, resource_names, resource in (
        ("topic", 2, names("t"), "topic t"),
        ("broker", 4, ["1"], "cluster"),
        ("default broker", 4, [""], "cluster"),
        ("logger", 8, ["1"], "cluster"),
        ("client metrics", 16, ["m"], "cluster"),
        ("group", 32, names("g"), "group g"),
    ):
        resources = _entries(resource_names, "resource_name", resource_type=resource_type)
        described = [entry | {"configuration_keys": ["retention.ms"]} for entry in resources]
        yield Rule(A.DESCRIBE_CONFIGS, {"resources": described}, f"DESCRIBE_CONFIGS {resource}", case)
        altered, needs = {"resources": resources}, f"ALTER_CONFIGS {resource}"
        if case == "logger":
            yield Rule(A.ALTER_CONFIGS, altered, "", "unsupported type", listeners=(BROKER,))
            yield Rule(A.INCREMENTAL_ALTER_CONFIGS, altered, needs, case, listeners=(BROKER,))
            yield Rule(A.INCREMENTAL_ALTER_CONFIGS, altered, "CLUSTER_ACTION cluster", case, listeners=(CONTROLLER,))
        else:
            yield Rule(A.INCREMENTAL_ALTER_CONFIGS, altered, needs, case)
            yield Rule(A.ALTER_CONFIGS, altered, needs, case)
    invalid = {"resource_type": 4, "resource_name": "1", "configs": [{"name": "log.retention.ms", "value": "?"}]}
    for key in (A.ALTER_CONFIGS, A.INCREMENTAL_ALTER_CONFIGS):
        yield Rule(key, {"resources": [invalid], "validate_only": True}, "ALTER_CONFIGS cluster", "invalid value")


def _members(names):
    member = {"group_id": "g", "member_id": "m"}
    for key in (A.JOIN_GROUP, A.HEARTBEAT, A.LEAVE_GROUP, A.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE):
        yield Rule(key, member, "READ group g")
    yield Rule(A.JOIN_GROUP, {"group_id": "g", "group_instance_id": "i"}, "READ group g", "new static member")
    yield Rule(A.SYNC_GROUP, member | {"protocol_type": "consumer", "protocol_name": "range"}, "READ group g")
    yield Rule(A.SYNC_GROUP, member, "", "no protocol", since=5)
    needs = "READ group g, DESCRIBE topic t"
    for epoch in (-1, 0, 1):
        heartbeat = member | {"member_epoch": epoch}
        for key in (A.CONSUMER_GROUP_HEARTBEAT, A.SHARE_GROUP_HEARTBEAT, A.STREAMS_GROUP_HEARTBEAT):
            yield Rule(key, heartbeat, "READ group g", f"epoch {epoch}")
        for key in (A.CONSUMER_GROUP_HEARTBEAT, A.SHARE_GROUP_HEARTBEAT):
            fields = heartbeat | {"subscribed_topic_names": names("t")}
            yield Rule(key, fields, needs, f"topics in epoch {epoch}", is_atomic=True)
    for role, topics in (
        ("source_topics", names("t")),
        ("repartition_sink_topics", names("t")),
        ("repartition_source_topics", _entries(names("t"), "name")),
        ("state_changelog_topics", _entries(names("t"), "name")),
    ):
        yield Rule(A.STREAMS_GROUP_HEARTBEAT, member | topology(**{role: topics}), needs, role, is_atomic=True)
    yield Rule(
        A.STREAMS_GROUP_HEARTBEAT,
        STREAMS_JOIN | {"group_id": "app"} | topology(source_topics=["t"], state_changelog_topics=[{"name": "new"}]),
        "READ group app, DESCRIBE topic t, DESCRIBE topic new",
        "creation",
        only_with={"CREATE cluster or CREATE topic new": lambda broker, _: broker.topic("new")},
        before=state.delete_new_topic,
    )


def _groups(names):
    for key_type, key, needs, since in (
        (0, "g", "DESCRIBE group g", 0),
        (1, "x", "DESCRIBE transactional_id x", 1),
        (2, "g:AAAAAAAAAAAAAAAAAAAAAA:0", "CLUSTER_ACTION cluster", 6),
    ):
        if since < 4:
            yield Rule(A.FIND_COORDINATOR, {"key_type": key_type, "key": key}, needs, f"type {key_type}", since, 3)
        fields = {"key_type": key_type, "coordinator_keys": names(key)}
        yield Rule(A.FIND_COORDINATOR, fields, needs, f"list of type {key_type}", max(since, 4))
    yield Rule(A.LIST_GROUPS, {}, only_with={"DESCRIBE cluster or DESCRIBE group simple": lists("simple")})
    yield Rule(A.DELETE_GROUPS, {"groups_names": names("g")}, "DELETE group g")
    operations = {"include_authorized_operations": True}
    yield Rule(A.DESCRIBE_GROUPS, {"groups": names("simple")}, "DESCRIBE group simple")
    fields = {"groups": ["simple"]} | operations
    yield Rule(A.DESCRIBE_GROUPS, fields, "DESCRIBE group simple", "operations", since=3, reports="group simple")
    for key, group in (
        (A.CONSUMER_GROUP_DESCRIBE, "consumer"),
        (A.CONSUMER_GROUP_DESCRIBE, "reconciling"),
        (A.SHARE_GROUP_DESCRIBE, "share"),
        (A.STREAMS_GROUP_DESCRIBE, "streams"),
    ):
        needs = f"DESCRIBE group {group}, DESCRIBE topic t, DESCRIBE topic u"
        yield Rule(key, {"group_ids": names(group)} | operations, needs, group, reports=f"group {group}")


def _offsets(names):
    t, group = names("t"), {"group_id": "simple"}
    commit = group | {"topics": _entries(t, "name", "topic_id", partitions=[PARTITION])}
    needs = "READ group simple, READ topic t"
    yield Rule(A.OFFSET_COMMIT, commit, needs)
    yield Rule(A.TXN_OFFSET_COMMIT, commit | {"transactional_id": "x"}, f"WRITE transactional_id x, {needs}")
    deleted = group | {"topics": _entries(names("u"), "name", partitions=[PARTITION])}
    yield Rule(A.OFFSET_DELETE, deleted, "DELETE group simple, READ topic u")
    describe, filtered = "DESCRIBE group simple", {"DESCRIBE topic t": lists("t")}
    one = group | {"topics": _entries(t, "name", partition_indexes=[0])}
    several = {"groups": [group | {"topics": _entries(t, "name", "topic_id", partition_indexes=[0])}]}
    yield Rule(A.OFFSET_FETCH, one | several, f"{describe}, DESCRIBE topic t")
    yield Rule(A.OFFSET_FETCH, group | {"topics": None}, describe, "all topics", since=2, until=7, only_with=filtered)
    several = {"groups": _entries(names("simple"), "group_id", topics=None)}
    yield Rule(A.OFFSET_FETCH, several, describe, "all topics of groups", since=8, only_with=filtered)


def _transactions(names):
    x, write = {"transactional_id": "x"}, "WRITE transactional_id x"
    yield Rule(A.INIT_PRODUCER_ID, x | {"transaction_timeout_ms": 1_000}, write)
    yield Rule(A.INIT_PRODUCER_ID, x | {"producer_id": 7_000, "producer_epoch": 0}, write, "epoch bump", since=3)
    yield Rule(A.INIT_PRODUCER_ID, {"transactional_id": None}, "WRITE topic * or IDEMPOTENT_WRITE cluster", "no ID")
    topics = _entries(names("t"), "name", partitions=[0])
    added = {"v3_and_below_transactional_id": "x", "v3_and_below_topics": topics}
    yield Rule(A.ADD_PARTITIONS_TO_TXN, added, f"{write}, WRITE topic t", until=3, is_atomic=True)
    internal = added | {"v3_and_below_topics": [{"name": "__consumer_offsets", "partitions": [0]}]}
    yield Rule(A.ADD_PARTITIONS_TO_TXN, internal, f"{write}, {NEVER}", "internal topic", until=3)
    for flag in (False, True):
        batched = {"transactions": [x | {"topics": topics, "verify_only": flag}]}
        yield Rule(A.ADD_PARTITIONS_TO_TXN, batched, "CLUSTER_ACTION cluster", f"verify_only={flag}", since=4)
        yield Rule(A.END_TXN, x | {"committed": flag}, write, f"committed={flag}")
        marker = {"producer_id": 8_000, "transaction_result": flag, "topics": [{"name": "t", "partition_indexes": [0]}]}
        yield Rule(A.WRITE_TXN_MARKERS, {"markers": [marker]}, "ALTER cluster or CLUSTER_ACTION cluster", f"{flag}")
    yield Rule(A.ADD_OFFSETS_TO_TXN, x | {"group_id": "g"}, f"{write}, READ group g")
    describe, filtered = "DESCRIBE transactional_id open", {"DESCRIBE topic t": lists("t")}
    yield Rule(A.DESCRIBE_TRANSACTIONS, {"transactional_ids": names("open")}, describe, only_with=filtered)
    yield Rule(A.LIST_TRANSACTIONS, {}, only_with={describe: lists("open")})


def _shares(names):
    t, u = names("t"), names("u")  # `u` stays empty, because acquired records would cause writes in later tests.
    member, needs = {"group_id": "share", "member_id": "m"}, "READ group share, READ topic u"
    fetch = member | {"max_records": 1, "batch_size": 1}
    yield Rule(A.SHARE_FETCH, fetch | {"topics": _entries(u, "topic_id", partitions=[PARTITION])}, needs)
    yield Rule(A.SHARE_FETCH, fetch | {"share_session_epoch": 1}, needs, "session", before=state.open_share_session)
    accepted = [PARTITION | {"acknowledgement_batches": [{"acknowledge_types": [1]}]}]
    for key, epoch in ((A.SHARE_FETCH, -1), (A.SHARE_ACKNOWLEDGE, -1), (A.SHARE_ACKNOWLEDGE, 1)):
        fields = member | {"share_session_epoch": epoch, "topics": _entries(u, "topic_id", partitions=accepted)}
        yield Rule(key, fields, needs, f"acknowledgement in epoch {epoch}", before=state.open_share_session)
    describe, filtered = "DESCRIBE group share", {"DESCRIBE topic t": lists("t")}
    groups = [{"group_id": "share", "topics": _entries(t, "topic_name", partitions=[0])}]
    yield Rule(A.DESCRIBE_SHARE_GROUP_OFFSETS, {"groups": groups}, f"{describe}, DESCRIBE topic t")
    groups = _entries(names("share"), "group_id", topics=None)
    yield Rule(A.DESCRIBE_SHARE_GROUP_OFFSETS, {"groups": groups}, describe, "all topics", only_with=filtered)
    altered = {"group_id": "idle", "topics": _entries(t, "topic_name", partitions=[PARTITION])}
    yield Rule(A.ALTER_SHARE_GROUP_OFFSETS, altered, "READ group idle, READ topic t")
    deleted = {"group_id": "idle", "topics": _entries(t, "topic_name")}
    yield Rule(A.DELETE_SHARE_GROUP_OFFSETS, deleted, "DELETE group idle, READ topic t")


def _tokens():
    yield Rule(A.CREATE_DELEGATION_TOKEN, {"owner_principal_type": None, "owner_principal_name": None})
    for_bob = {"owner_principal_type": "User", "owner_principal_name": "bob"}
    yield Rule(A.CREATE_DELEGATION_TOKEN, for_bob, "CREATE_TOKENS user User:bob", "other owner", since=3)
    yield Rule(
        A.DESCRIBE_DELEGATION_TOKEN,
        {"owners": [{"principal_type": "User", "principal_name": "owner"}]},
        only_with={"DESCRIBE delegation_token * or DESCRIBE_TOKENS user User:owner": lambda _, found: found.tokens},
    )
    yield Rule(A.RENEW_DELEGATION_TOKEN, {})
    yield Rule(A.EXPIRE_DELEGATION_TOKEN, {})


def _cluster():
    for key in (A.API_VERSIONS, A.SASL_HANDSHAKE, A.SASL_AUTHENTICATE):
        yield Rule(key, {})
    directories = {"DESCRIBE cluster": lambda _, response: response.results}
    yield Rule(A.DESCRIBE_LOG_DIRS, {}, "", "no error field", until=2, only_with=directories)
    yield Rule(A.DESCRIBE_LOG_DIRS, {}, "DESCRIBE cluster", since=3)
    share_state = {"group_id": "g", "topics": [{"topic_id": "t", "partitions": [{"partition": 0}]}]}
    no_acls = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
    requests = {
        "DESCRIBE": {
            A.DESCRIBE_ACLS: no_acls,
            A.DESCRIBE_QUORUM: {},
            A.DESCRIBE_USER_SCRAM_CREDENTIALS: {},
            A.LIST_PARTITION_REASSIGNMENTS: {},
        },
        "DESCRIBE_CONFIGS": {A.DESCRIBE_CLIENT_QUOTAS: {}, A.LIST_CONFIG_RESOURCES: {}},
        "ALTER_CONFIGS": {A.ALTER_CLIENT_QUOTAS: {"entries": [{}]}},
        "ALTER": {
            A.ADD_RAFT_VOTER: {},
            A.ALTER_PARTITION_REASSIGNMENTS: {},
            A.ALTER_REPLICA_LOG_DIRS: {"dirs": [{"topics": [{"name": "t", "partitions": [0]}]}]},
            A.ALTER_USER_SCRAM_CREDENTIALS: {"deletions": [{"name": "bob", "mechanism": 1}]},
            A.CREATE_ACLS: {"creations": [state.acl("bob", "ALLOW", "READ topic t")]},
            A.DELETE_ACLS: {"filters": [no_acls]},
            A.ELECT_LEADERS: {"topic_partitions": [{"topic": "t", "partitions": [0]}]},
            A.REMOVE_RAFT_VOTER: {},
            A.UNREGISTER_BROKER: {},
            A.UNREGISTER_CONTROLLER: {},
            A.UPDATE_FEATURES: {},
        },
        "CLUSTER_ACTION": {
            A.ALLOCATE_PRODUCER_IDS: {},
            A.ALTER_PARTITION: {},
            A.ASSIGN_REPLICAS_TO_DIRS: {},
            A.BEGIN_QUORUM_EPOCH: {},
            A.BROKER_HEARTBEAT: {},
            A.BROKER_REGISTRATION: {},
            A.CONTROLLER_REGISTRATION: {},
            A.DELETE_SHARE_GROUP_STATE: share_state,
            A.END_QUORUM_EPOCH: {},
            A.ENVELOPE: {},
            A.FETCH_SNAPSHOT: {},
            A.INITIALIZE_SHARE_GROUP_STATE: share_state,
            A.READ_SHARE_GROUP_STATE: share_state,
            A.READ_SHARE_GROUP_STATE_SUMMARY: share_state,
            A.UPDATE_RAFT_VOTER: {},
            A.VOTE: {},
            A.WRITE_SHARE_GROUP_STATE: share_state,
        },
    }
    for operation, fields_by_key in requests.items():
        for key, fields in fields_by_key.items():
            yield Rule(key, fields, f"{operation} cluster")
