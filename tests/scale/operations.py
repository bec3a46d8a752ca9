"""The operations whose work is counted. They run in this order on one cluster, so each can use earlier results."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from blumfeld.cluster.metadata.configs import ConfigResourceType as Resource
from blumfeld.config.replication_targets import TARGET_FACTOR
from blumfeld.protocol.keys import ApiKey as A
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from blumfeld.protocol.records import Record, build_batch
from tests.broker.middleware.authorization.state import JOIN, STREAMS_JOIN, acl, topology
from tests.scale.world import PERIOD_S, WIDE, new_topic


class Operation(NamedTuple):
    run: Callable
    duration_s: float
    """The simulated time in which work is counted. It is equal at both sizes, so periodic tasks run equally often."""


OPERATIONS: dict[str, Operation] = {}
DURATION_S = 0.25
ANY = 1
"""The value that matches everything in an ACL filter."""


def operation(duration_s=DURATION_S):
    def add(run):
        OPERATIONS[run.__name__] = Operation(run, duration_s)

    return add


def request(key, fields, case="", duration_s=DURATION_S, **options):
    """Add an operation that is one successful request. `fields` is a function of the world."""
    name = f"{key.name.lower()} {case}".strip()
    assert name not in OPERATIONS
    OPERATIONS[name] = Operation(lambda world: world.require(key, fields(world), **options), duration_s)


def by_topic(world, name="name", field="partitions", entry=lambda index: index):
    """Return a list with every partition of the world, in the nested form that most requests have."""
    return [{name: topic, field: [*map(entry, indexes)]} for topic, indexes in world.partitions().items()]


def indexed(field="partition_index", **fields):
    return lambda index: {field: index, **fields}


def configs(resource_type, names, config, value):
    entries = [{"name": config, "value": value}]
    return {"resources": [{"resource_type": resource_type, "resource_name": n, "configs": entries} for n in names]}


# Topics and records
request(A.CREATE_TOPICS, lambda w: {"topics": [*map(new_topic, w.topics), new_topic(WIDE, w.size)]}, duration_s=1)


@operation(1)
async def produce_to_a_waiting_consumer(world):
    fetch = {"topics": by_topic(world, "topic_id", entry=indexed("partition", partition_max_bytes=1_000))}
    records = build_batch([Record(0, world.universe.clock.time_ms(), b"key", b"value")])
    topics = by_topic(world, "topic_id", "partition_data", indexed("index", records=records))
    await asyncio.gather(
        world.require(A.FETCH, fetch | {"max_wait_ms": 900, "min_bytes": 2 * world.size * len(records)}),
        world.require(A.PRODUCE, {"acks": -1, "topic_data": topics}),
    )


request(A.METADATA, lambda w: {"topics": [{"name": name} for name in w.partitions()]})
request(A.METADATA, lambda w: {"topics": None}, "of all topics")
request(A.DESCRIBE_TOPIC_PARTITIONS, lambda w: {"topics": [{"name": name} for name in w.partitions()]})
request(A.LIST_OFFSETS, lambda w: {"replica_id": -1, "topics": by_topic(w, entry=indexed(timestamp=-1))})
request(A.OFFSET_FOR_LEADER_EPOCH, lambda w: {"topics": by_topic(w, "topic", entry=indexed("partition"))})
request(A.DESCRIBE_PRODUCERS, lambda w: {"topics": by_topic(w, field="partition_indexes")})
request(A.DESCRIBE_LOG_DIRS, lambda w: {"topics": by_topic(w, "topic")})
request(A.ALTER_REPLICA_LOG_DIRS, lambda w: {"dirs": [{"path": "/data", "topics": by_topic(w)}]})

# Groups of each type. Each has one topic, except that the group `wide` has all of them.


def groups(world, kind):
    """Return the topics of each group of a type."""
    narrow = {group: [topic] for group, topic in zip(world.names(kind), world.topics, strict=True)}
    return narrow | {f"{kind}-wide": [*world.partitions()]}


def all_groups(world):
    return [group for kind in ("simple", "classic", "consumer", "share", "streams") for group in groups(world, kind)]


@operation()
async def commit_offsets(world):
    partitions = world.partitions()
    commits = [
        {"group_id": group, "topics": [{"topic_id": t, "partitions": [*map(indexed(), partitions[t])]} for t in topics]}
        for kind in ("simple", "classic", "consumer", "streams")
        for group, topics in groups(world, kind).items()
    ]
    await world.require_each(A.OFFSET_COMMIT, commits)


@operation()
async def join_classic_groups(world):
    async def join(group, topics):
        subscription = b"\0\0" + ConsumerProtocolSubscription(topics=topics).encode(0)
        fields = {"group_id": group, "protocol_type": "consumer", "session_timeout_ms": 600_000}
        fields |= {"rebalance_timeout_ms": 600_000, "protocols": [{"name": "range", "metadata": subscription}]}
        joined = await world.require(A.JOIN_GROUP, fields, version=3)
        member = {"group_id": group, "member_id": joined.member_id, "generation_id": joined.generation_id}
        await world.require(A.SYNC_GROUP, member, version=3)

    await asyncio.gather(*(join(group, topics) for group, topics in groups(world, "classic").items()))


@operation()
async def join_consumer_groups(world):
    joins = [{"group_id": g, "subscribed_topic_names": topics} for g, topics in groups(world, "consumer").items()]
    joins.append({"group_id": "regex", "subscribed_topic_regex": "topic-.*"})
    await world.require_each(A.CONSUMER_GROUP_HEARTBEAT, [JOIN | {"topic_partitions": []} | each for each in joins])


request(
    A.INCREMENTAL_ALTER_CONFIGS,
    lambda w: configs(Resource.GROUP, groups(w, "share"), "share.auto.offset.reset", "earliest"),
    "of groups",
)


@operation(1)
async def join_share_groups(world):
    joins = [{"group_id": g, "subscribed_topic_names": topics} for g, topics in groups(world, "share").items()]
    await world.require_each(A.SHARE_GROUP_HEARTBEAT, [{"member_id": "m"} | each for each in joins])


@operation()
async def join_streams_groups(world):
    joins = [{"group_id": g} | topology(source_topics=topics) for g, topics in groups(world, "streams").items()]
    await world.require_each(A.STREAMS_GROUP_HEARTBEAT, [STREAMS_JOIN | each for each in joins])


@operation()
async def acquire_and_acknowledge_records(world):
    """Acknowledge the records of the wide topic. The other locks expire later."""
    member = {"group_id": "share-wide", "member_id": "m"}
    fetch = member | {
        "max_records": 10_000,
        "max_bytes": 1 << 20,
        "topics": by_topic(world, "topic_id", entry=indexed()),
    }
    await world.require(A.SHARE_FETCH, fetch)
    await asyncio.sleep(DURATION_S / 2)  # The first fetch only initializes the share partitions.
    await world.require(A.SHARE_FETCH, fetch | {"share_session_epoch": 1})
    accepted = indexed(acknowledgement_batches=[{"first_offset": 0, "last_offset": 0, "acknowledge_types": [1]}])
    topics = by_topic(world, "topic_id", entry=accepted)[-1:]
    await world.require(A.SHARE_ACKNOWLEDGE, member | {"share_session_epoch": 2, "topics": topics})


request(A.FIND_COORDINATOR, lambda w: {"coordinator_keys": all_groups(w)})
request(
    A.LIST_GROUPS,
    lambda w: {"states_filter": ["Stable", *w.names("state")], "types_filter": ["classic", *w.names("type")]},
)
request(A.DESCRIBE_GROUPS, lambda w: {"groups": [*groups(w, "classic")]})
request(A.CONSUMER_GROUP_DESCRIBE, lambda w: {"group_ids": [*groups(w, "consumer")]})
request(A.SHARE_GROUP_DESCRIBE, lambda w: {"group_ids": [*groups(w, "share")]})
request(A.STREAMS_GROUP_DESCRIBE, lambda w: {"group_ids": [*groups(w, "streams")]})
request(A.OFFSET_FETCH, lambda w: {"groups": [{"group_id": g, "topics": None} for g in groups(w, "simple")]})
request(
    A.OFFSET_FETCH,
    lambda w: {"groups": [{"group_id": "simple-wide", "topics": by_topic(w, "topic_id", "partition_indexes")}]},
    "of named partitions",
)
request(
    A.DESCRIBE_SHARE_GROUP_OFFSETS, lambda w: {"groups": [{"group_id": g, "topics": None} for g in groups(w, "share")]}
)
request(
    A.DESCRIBE_SHARE_GROUP_OFFSETS,
    lambda w: {"groups": [{"group_id": "share-wide", "topics": by_topic(w, "topic_name")}]},
    "of named partitions",
)
request(
    A.ALTER_SHARE_GROUP_OFFSETS, lambda w: {"group_id": "idle", "topics": by_topic(w, "topic_name", entry=indexed())}
)
request(A.DELETE_SHARE_GROUP_OFFSETS, lambda w: {"group_id": "idle", "topics": [{"topic_name": t} for t in w.topics]})
request(A.OFFSET_DELETE, lambda w: {"group_id": "simple-wide", "topics": by_topic(w, entry=indexed())})


@operation()
async def remove_static_members(world):
    fields = JOIN | {"group_id": "static", "topic_partitions": [], "subscribed_topic_names": []}
    members = world.names("member")
    await world.require_each(A.CONSUMER_GROUP_HEARTBEAT, [fields | {"member_id": m, "instance_id": m} for m in members])
    await world.require(A.LEAVE_GROUP, {"group_id": "static", "members": [{"group_instance_id": m} for m in members]})


# Transactions


@operation(1)
async def begin_transactions(world):
    transactions, commits = [], []
    for name, topic in zip(world.names("transaction"), world.topics, strict=True):
        producer = await world.require(A.INIT_PRODUCER_ID, {"transactional_id": name, "transaction_timeout_ms": 10_000})
        fields = {"transactional_id": name, "producer_id": producer.producer_id}
        transactions.append(fields | {"topics": [{"name": topic, "partitions": [0]}]})
        offsets = [{"name": topic, "topic_id": topic, "partitions": [{"partition_index": 0}]}]
        commits.append(fields | {"group_id": f"of-{name}", "topics": offsets})
    await world.require(A.ADD_PARTITIONS_TO_TXN, {"transactions": transactions})
    await world.require_each(A.TXN_OFFSET_COMMIT, commits)


request(A.DESCRIBE_TRANSACTIONS, lambda w: {"transactional_ids": w.names("transaction")})
request(A.LIST_TRANSACTIONS, lambda w: {"state_filters": ["Ongoing"] * w.size, "producer_id_filters": [*range(w.size)]})


@operation()
async def abort_hanging_transactions(world):
    markers = [{"producer_id": 1_000_000, "topics": by_topic(world, field="partition_indexes")}]
    await world.require(A.WRITE_TXN_MARKERS, {"markers": markers})


# Configs
request(A.INCREMENTAL_ALTER_CONFIGS, lambda w: configs(Resource.TOPIC, w.partitions(), "retention.ms", "7200000"))
request(A.ALTER_CONFIGS, lambda w: configs(Resource.TOPIC, w.partitions(), "min.insync.replicas", "2"))
request(
    A.INCREMENTAL_ALTER_CONFIGS, lambda w: configs(Resource.BROKER, [""], "log.retention.ms", "9000000"), "of brokers"
)
request(
    A.INCREMENTAL_ALTER_CONFIGS,
    lambda w: configs(Resource.BROKER, ["1"], "leader.replication.throttled.rate", "100000000"),
    "of the throttle",
)
request(
    A.INCREMENTAL_ALTER_CONFIGS,
    lambda w: configs(Resource.TOPIC, w.partitions(), "leader.replication.throttled.replicas", "0:1,0:2"),
    "of throttled replicas",
)
request(
    A.DESCRIBE_CONFIGS,
    lambda w: {
        "resources": [
            {"resource_type": Resource.TOPIC, "resource_name": name, "configuration_keys": ["retention.ms"]}
            for name in w.topics
        ]
    },
)
request(A.LIST_CONFIG_RESOURCES, lambda w: {"resource_types": [Resource.TOPIC, Resource.GROUP] * w.size})

# Security
request(A.CREATE_ACLS, lambda w: {"creations": [acl("reader", "ALLOW", f"READ topic {name}") for name in w.topics]})
request(A.METADATA, lambda w: {"topics": None, "include_topic_authorized_operations": True}, "with ACLs", user="reader")


@operation()
async def delete_acls(world):
    any_acl = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), ANY)
    any_acl |= {"principal_filter": None, "host_filter": None}
    deleted = await world.require(
        A.DELETE_ACLS, {"filters": [any_acl | {"resource_name_filter": t} for t in world.topics]}
    )
    assert all(result.matching_acls for result in deleted.filter_results)


def quotas(world, **change):
    entities = [[{"entity_type": "user", "entity_name": name}] for name in world.names("user")]
    return {"entries": [{"entity": entity, "ops": [{"key": "producer_byte_rate", **change}]} for entity in entities]}


request(A.ALTER_CLIENT_QUOTAS, lambda w: quotas(w, value=1e9))
request(A.DESCRIBE_CLIENT_QUOTAS, lambda w: {"components": [{"entity_type": "user", "match_type": 2, "match": None}]})
request(A.ALTER_CLIENT_QUOTAS, lambda w: quotas(w, remove=True), "to remove them")

SCRAM = {"mechanism": 1, "iterations": 4096, "salt": b"salt", "salted_password": bytes(32)}
request(A.ALTER_USER_SCRAM_CREDENTIALS, lambda w: {"upsertions": [SCRAM | {"name": n} for n in w.names("user")]})
request(A.DESCRIBE_USER_SCRAM_CREDENTIALS, lambda w: {"users": [{"name": n} for n in w.names("user")]})
request(
    A.ALTER_USER_SCRAM_CREDENTIALS,
    lambda w: {"deletions": [{"name": n, "mechanism": 1} for n in w.names("user")]},
    "to delete them",
)


def users(world):
    return [{"principal_type": "User", "principal_name": name} for name in world.names("user")]


@operation(1)
async def create_delegation_tokens(world):
    tokens = [
        {"owner_principal_type": "User", "owner_principal_name": name, "max_lifetime_ms": 2_000}
        for name in world.names("user")[::3]
    ]
    tokens[0]["renewers"] = users(world)
    for token in tokens:
        await world.require(A.CREATE_DELEGATION_TOKEN, token)


request(A.DESCRIBE_DELEGATION_TOKEN, lambda w: {"owners": users(w)})

# Changes of partitions and brokers
request(A.DELETE_RECORDS, lambda w: {"topics": by_topic(w, entry=indexed(offset=1))}, duration_s=1)


def reassignments(world, replicas):
    return {"topics": by_topic(world, entry=indexed(replicas=replicas))}


request(A.ALTER_PARTITION_REASSIGNMENTS, lambda w: reassignments(w, [1]), "to remove a replica", 1)
request(A.ALTER_PARTITION_REASSIGNMENTS, lambda w: reassignments(w, [2, 1]), "to add a replica", 2)
request(A.LIST_PARTITION_REASSIGNMENTS, lambda w: {"topics": by_topic(w, field="partition_indexes")})


@operation(1)
async def elect_leaders(world):
    await world.send(A.ELECT_LEADERS, {"topic_partitions": by_topic(world, "topic")})
    await asyncio.sleep(DURATION_S)
    assert not world.partition(WIDE).is_leader


@operation(2)
async def stop_broker(world):
    await world.nodes[2].stop()


@operation(3)
async def start_broker(world):
    await world.nodes[2].start()


@operation(PERIOD_S)
async def periodic_tasks(world):
    """Let each periodic task run. They abort the transactions, remove the tokens and elect the preferred leaders."""


@operation(PERIOD_S)
async def kill_broker(world):
    """Kill a leader. One topic goes offline, so that the controller looks for unclean leaders."""
    assert not world.partition(WIDE).is_leader
    lonely = new_topic("lonely", world.size, [2], unclean_leader_election_enable="true")
    await world.require(A.CREATE_TOPICS, {"topics": [lonely]})
    world.nodes[2].kill()


@operation(3)
async def recover_broker(world):
    assert world.partition(WIDE).is_leader
    await world.nodes[2].start()


request(
    A.CREATE_PARTITIONS,
    lambda w: {"topics": [{"name": t, "count": 2 * len(p), "assignments": None} for t, p in w.partitions().items()]},
    duration_s=1,
)
request(
    A.UPDATE_FEATURES,
    lambda w: {"feature_updates": [{"feature": "eligible.leader.replicas.version", "upgrade_type": 2}]},
)
request(A.DELETE_TOPICS, lambda w: {"topics": [{"name": name} for name in w.partitions()]}, duration_s=1)
request(A.DELETE_GROUPS, lambda w: {"groups_names": w.names("simple")})


@operation(2)
async def unregister_broker(world):
    await world.nodes[2].stop()
    await world.require(A.UNREGISTER_BROKER, {"broker_id": 2})


@operation(3)
async def expand_topics_to_a_new_broker(world):
    topics = [new_topic(name, 1, [1], **{TARGET_FACTOR: "2"}) for name in world.topics]
    await world.require(A.CREATE_TOPICS, {"topics": topics})
    await world.nodes[2].start()
    await asyncio.sleep(DURATION_S)
    assert world.topic(world.topics[0]).partitions[0].replicas == (1, 2)
