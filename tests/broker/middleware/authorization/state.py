"""The topics, groups, transaction and token that the requests in `rules.py` refer to."""

import asyncio

from blumfeld.protocol.keys import ApiKey as A
from blumfeld.security.acls import Operation, PatternType, Permission, ResourceType
from tests.helpers.simulated_broker import SETTLE_S, structs_in

PUBLIC = "public-"
JOIN = {"member_id": "m", "rebalance_timeout_ms": 600_000}
STREAMS_JOIN = JOIN | {"process_id": "p", "active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
NAME_FIELDS = ("name", "topic", "topic_name", "resource_name", "key", "group_id", "transactional_id")


def among_public(name):
    """Return a resource name between two others that the client may use."""
    return [f"{PUBLIC}{name}-1", name, f"{PUBLIC}{name}-2"]


def topology(**topics):
    return {"topology": {"subtopologies": [{"subtopology_id": "0", **topics}]}}


def acl(user, permission_type, permission):
    """Return the fields of a new ACL for a permission such as `READ topic t`."""
    operation, resource_type, *name = permission.split()
    return {
        "principal": f"User:{user}",
        "host": "*",
        "permission_type": Permission[permission_type],
        "operation": Operation[operation],
        "resource_type": ResourceType[resource_type.upper()],
        "resource_name": name[0] if name else "kafka-cluster",
        "resource_pattern_type": PatternType.PREFIXED if name == [PUBLIC] else PatternType.LITERAL,
    }


def results_for(broker, response, name):
    """Return the parts of a response that contain a resource's name or topic ID."""
    topic = broker.topic(name)
    return [
        part
        for part in structs_in(response)
        if any(getattr(part, field, None) == name for field in NAME_FIELDS)
        or (topic and getattr(part, "topic_id", None) == topic.id)
    ]


def lists(name):
    return lambda broker, response: results_for(broker, response, name)


async def populate(broker):
    await broker.create_topics(*among_public("t"), *among_public("u"))
    partitions, both = [{"partition_index": 0}], {"subscribed_topic_names": ["t", "u"]}
    await broker.require(
        A.OFFSET_COMMIT, {"group_id": "simple", "topics": [{"topic_id": "t", "partitions": partitions}]}
    )
    await broker.require(A.CONSUMER_GROUP_HEARTBEAT, JOIN | both | {"group_id": "consumer", "topic_partitions": []})
    await broker.require(A.SHARE_GROUP_HEARTBEAT, both | {"group_id": "share", "member_id": "m"})
    await broker.require(A.ALTER_SHARE_GROUP_OFFSETS, {"group_id": "idle"})
    streams = STREAMS_JOIN | topology(source_topics=["t", "u"]) | {"group_id": "streams"}
    await broker.require(A.STREAMS_GROUP_HEARTBEAT, streams)

    # This member is assigned only `t`, and its target assignment has only `u`.
    member = JOIN | {"group_id": "reconciling", "subscribed_topic_names": ["t"], "topic_partitions": []}
    joined = await broker.require(A.CONSUMER_GROUP_HEARTBEAT, member)
    changed = {"member_epoch": joined.member_epoch, "subscribed_topic_names": ["u"], "topic_partitions": None}
    await broker.require(A.CONSUMER_GROUP_HEARTBEAT, member | changed)

    transaction = {"transactional_id": "open"}
    await broker.require(A.INIT_PRODUCER_ID, {"transactional_id": None})  # Uses up the requests' default producer ID.
    producer = await broker.require(A.INIT_PRODUCER_ID, transaction | {"transaction_timeout_ms": 600_000})
    transaction |= {"producer_id": producer.producer_id, "topics": [{"name": "t", "partitions": [0]}]}
    await broker.require(A.ADD_PARTITIONS_TO_TXN, {"transactions": [transaction]})

    await broker.require(A.CREATE_ACLS, {"creations": [acl("requester", "ALLOW", "CREATE_TOKENS user User:owner")]})
    token = {"owner_principal_type": "User", "owner_principal_name": "owner"}
    renewers = [{"principal_type": "User", "principal_name": "renewer"}]
    await broker.require(A.CREATE_DELEGATION_TOKEN, token | {"renewers": renewers}, user="requester")
    await asyncio.sleep(SETTLE_S)


async def create_old_topic(broker, version):
    await broker.create_topics("old")


async def delete_new_topic(broker, version):
    if broker.topic("new"):
        await broker.require(A.DELETE_TOPICS, {"topics": [{"name": "new"}]})


async def open_fetch_session(broker, version):
    partitions = [{"partition": 0, "fetch_offset": broker.partition("t").log_end_offset}]
    fields = {"session_epoch": 0, "topics": [{"topic": "t", "topic_id": "t", "partitions": partitions}]}
    response = await broker.require(A.FETCH, fields, version=version)
    return {"session_id": response.session_id, "session_epoch": 1}


async def open_share_session(broker, version):
    topics = [{"topic_id": "u", "partitions": [{"partition_index": 0}]}]
    await broker.require(A.SHARE_FETCH, {"group_id": "share", "member_id": "m", "topics": topics})
    await asyncio.sleep(SETTLE_S)
