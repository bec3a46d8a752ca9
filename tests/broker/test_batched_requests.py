"""Each topic, partition or group in a request gets the result that it gets in a request of its own.

Every request has items that succeed and items that fail. It is sent in both orders, by users with different ACLs.
"""

import asyncio
from collections import Counter
from itertools import product
from typing import NamedTuple

import pytest

from blumfeld.protocol.errors import ErrorCode as E
from blumfeld.protocol.keys import ApiKey as A
from blumfeld.protocol.keys import request_class
from tests.broker.middleware.authorization.state import JOIN, STREAMS_JOIN, acl
from tests.cluster.fake_cluster import batch
from tests.coordinator.brokers import Brokers
from tests.helpers.simulated_broker import ADMIN, SETTLE_S, errors_in, simulated_broker

LIMITED, STRANGER = "limited", "stranger"
"""A user who may use everything except the cluster and the secret resources, and a user without ACLs."""
EXISTING = ("a", "secret", "b", "top-secret")
TOPICS = ("missing", *EXISTING)
INDEXES = (8, 0, 1, 9)
"""Each topic has the partitions 0 and 1."""
UNKNOWN_ID = b"\7" * 16
VOLATILE_FIELDS = {A.PRODUCE: "base_offset", A.CREATE_TOPICS: "topic_id"}
"""The fields that differ each time a request is sent."""
NO_PARTITION, NO_TOPIC_ID, NO_GROUP = E.UNKNOWN_TOPIC_OR_PARTITION, E.UNKNOWN_TOPIC_ID, E.GROUP_ID_NOT_FOUND


class Each(list):
    """A list in a request whose items are independent of each other."""


class Case(NamedTuple):
    key: A
    fields: dict
    results_field: str
    errors: set[E]
    """The errors that a super user gets."""
    version: int | None = None


def each(key, values, **fields):
    return Each({key: value} | fields for value in values)


def by_name(key="name", **fields):
    return each(key, TOPICS, **fields)


def by_id(**fields):
    return each("topic_id", (UNKNOWN_ID, *EXISTING), **fields)


def group_ids(kind):
    return Each(["missing", f"{kind}-a", "secret", f"{kind}-secret", f"{kind}-b"])


def record_cases():
    data = each("index", INDEXES, records=bytes(batch("tea")))
    yield Case(A.PRODUCE, {"acks": -1, "topic_data": by_name(partition_data=data)}, "responses", {NO_PARTITION}, 12)
    fetch = {"topics": by_id(partitions=each("partition", INDEXES, partition_max_bytes=1 << 20))}
    yield Case(A.FETCH, fetch, "responses", {NO_PARTITION, NO_TOPIC_ID})
    as_follower = {"replica_id": 2, "topics": by_name("topic", partitions=each("partition", INDEXES))}
    yield Case(A.FETCH, as_follower, "responses", {NO_PARTITION, E.NOT_LEADER_OR_FOLLOWER}, 12)
    latest = {"replica_id": -1, "topics": by_name(partitions=each("partition_index", INDEXES, timestamp=-1))}
    yield Case(A.LIST_OFFSETS, latest, "topics", {NO_PARTITION})
    epochs = {"topics": by_name("topic", partitions=each("partition", INDEXES))}
    yield Case(A.OFFSET_FOR_LEADER_EPOCH, epochs, "topics", {NO_PARTITION})
    deleted = {"topics": by_name(partitions=each("partition_index", INDEXES, offset=0))}
    yield Case(A.DELETE_RECORDS, deleted, "topics", {NO_PARTITION})
    yield Case(A.DESCRIBE_PRODUCERS, {"topics": by_name(partition_indexes=Each(INDEXES))}, "topics", {NO_PARTITION})


def admin_cases():
    yield Case(A.METADATA, {"topics": by_name(), "allow_auto_topic_creation": False}, "topics", {NO_PARTITION}, 9)
    yield Case(A.METADATA, {"topics": by_id(name=None)}, "topics", {NO_TOPIC_ID})
    yield Case(A.DESCRIBE_TOPIC_PARTITIONS, {"topics": by_name()}, "topics", {NO_PARTITION})
    dry_run = {"validate_only": True}
    created = each("name", ("a", "new", "secret", "opaque"), num_partitions=1, replication_factor=1)
    yield Case(A.CREATE_TOPICS, dry_run | {"topics": created}, "topics", {E.TOPIC_ALREADY_EXISTS})
    yield Case(A.CREATE_PARTITIONS, dry_run | {"topics": by_name(count=3, assignments=None)}, "results", {NO_PARTITION})
    described = by_name("resource_name", resource_type=2, configuration_keys=["retention.ms", "segment.ms"])
    yield Case(A.DESCRIBE_CONFIGS, {"resources": described}, "results", {NO_PARTITION})
    altered = by_name("resource_name", resource_type=2, configs=[{"name": "retention.ms", "value": "5"}])
    for key in (A.ALTER_CONFIGS, A.INCREMENTAL_ALTER_CONFIGS):
        yield Case(key, dry_run | {"resources": altered}, "responses", {NO_PARTITION})
    directories = Each(
        {"path": path, "topics": each("name", names, partitions=Each([0, 1]))}
        for path, names in (("/nowhere", EXISTING[:2]), ("/data", EXISTING[2:]))
    )
    yield Case(A.ALTER_REPLICA_LOG_DIRS, {"dirs": directories}, "results", {E.LOG_DIR_NOT_FOUND})
    users = each("name", ("missing", "a", "b"))
    yield Case(A.DESCRIBE_USER_SCRAM_CREDENTIALS, {"users": users}, "results", {E.RESOURCE_NOT_FOUND})


def group_cases():
    yield Case(A.FIND_COORDINATOR, {"coordinator_keys": group_ids("simple")}, "coordinators", set())
    operations = {"include_authorized_operations": True}
    yield Case(A.DESCRIBE_GROUPS, operations | {"groups": group_ids("simple")}, "groups", {NO_GROUP})
    for kind in ("consumer", "share", "streams"):
        key = A[f"{kind.upper()}_GROUP_DESCRIBE"]
        yield Case(key, operations | {"group_ids": group_ids(kind)}, "groups", {NO_GROUP})
    groups = Each([*group_ids("share"), "consumer-a"])
    yield Case(A.DELETE_GROUPS, {"groups_names": groups}, "results", {NO_GROUP, E.NON_EMPTY_GROUP})


def offset_cases():
    partitions, group = each("partition_index", INDEXES), {"group_id": "scratch"}
    named = group | {"topics": by_name(partitions=partitions)}
    yield Case(A.OFFSET_COMMIT, named, "topics", {NO_PARTITION}, 9)
    yield Case(A.OFFSET_COMMIT, group | {"topics": by_id(partitions=partitions)}, "topics", {NO_PARTITION, NO_TOPIC_ID})
    yield Case(A.OFFSET_DELETE, named, "topics", {NO_PARTITION})
    errors = {NO_PARTITION, E.INVALID_PRODUCER_ID_MAPPING}
    yield Case(A.TXN_OFFSET_COMMIT, named | {"transactional_id": "missing"}, "topics", errors, 5)
    indexes = Each([9, 0, 1])
    one_group = {"group_id": "simple-a", "topics": by_name(partition_indexes=indexes)}
    yield Case(A.OFFSET_FETCH, one_group, "topics", set(), 1)
    groups = each("group_id", ("simple-a", "simple-b"), topics=by_id(partition_indexes=indexes))
    yield Case(A.OFFSET_FETCH, {"groups": groups}, "groups", {NO_TOPIC_ID})
    unknown_member = {"group_id": "consumer-a", "member_id": "missing", "member_epoch": 1, "topics": None}
    groups = Each([unknown_member, *each("group_id", group_ids("simple"), topics=None)])
    yield Case(A.OFFSET_FETCH, {"groups": groups}, "groups", {E.UNKNOWN_MEMBER_ID}, 9)


def transaction_cases():
    ids = Each(["missing", "a", "secret", "b"])
    yield Case(
        A.DESCRIBE_TRANSACTIONS, {"transactional_ids": ids}, "transaction_states", {E.TRANSACTIONAL_ID_NOT_FOUND}
    )
    topics = each("name", ("missing", "a", "b"), partition_indexes=Each([9, 0]))
    markers = each("producer_id", (8_000, 8_001), topics=topics)
    yield Case(A.WRITE_TXN_MARKERS, {"markers": markers}, "markers", {NO_PARTITION})
    transactions = Each(
        {"transactional_id": f"new-{name}", "topics": [{"name": name, "partitions": [0, 1]}]} for name in TOPICS[:3]
    )
    errors = {NO_PARTITION, E.INVALID_PRODUCER_ID_MAPPING}
    yield Case(A.ADD_PARTITIONS_TO_TXN, {"transactions": transactions}, "results_by_transaction", errors)


def share_cases():
    groups = each("group_id", ("share-a", "share-b"), topics=by_name("topic_name", partitions=Each([0, 1])))
    yield Case(A.DESCRIBE_SHARE_GROUP_OFFSETS, {"groups": groups}, "groups", set())
    groups = each("group_id", group_ids("share"), topics=None)
    yield Case(A.DESCRIBE_SHARE_GROUP_OFFSETS, {"groups": groups}, "groups", set(), 0)
    altered = {"group_id": "idle", "topics": by_name("topic_name", partitions=each("partition_index", (9, 0)))}
    yield Case(A.ALTER_SHARE_GROUP_OFFSETS, altered, "responses", {NO_PARTITION})
    states = {"group_id": "share-a", "topics": by_id(partitions=each("partition", INDEXES))}
    yield Case(A.READ_SHARE_GROUP_STATE_SUMMARY, states, "results", {NO_PARTITION})


CASES = [*record_cases(), *admin_cases(), *group_cases(), *offset_cases(), *transaction_cases(), *share_cases()]


def split(value):
    """Return the variants of a request that have one item in every `Each`."""
    if isinstance(value, Each):
        return [[variant] for item in value for variant in split(item)]
    if isinstance(value, dict):
        return [dict(zip(value, values, strict=True)) for values in product(*map(split, value.values()))]
    return [value]


def backwards(value):
    if isinstance(value, Each):
        return [backwards(item) for item in reversed(value)]
    return {name: backwards(item) for name, item in value.items()} if isinstance(value, dict) else value


def flatten(structs, ignored_field):
    """Yield a line for each innermost result, with the fields of the results that contain it."""
    for struct in structs:
        own, inner = [], []
        for field in struct.fields:
            value = getattr(struct, field.name)
            if field.is_array and isinstance(field.type, type):
                inner += flatten(value or (), ignored_field)
            elif field.name != ignored_field:
                own.append(f"{field.name}={bytes(value) if isinstance(value, memoryview) else value!r}")
        yield from (" ".join([*own, line]) for line in inner or [""])


async def populate(broker):
    await broker.create_topics(*EXISTING, partitions=2)
    for number, (name, index) in enumerate(product(EXISTING, (0, 1)), 1):
        data = [{"index": index, "records": batch(*[name] * number)}]
        await broker.require(A.PRODUCE, {"acks": 1, "topic_data": [{"topic_id": name, "partition_data": data}]})
    await broker.require(A.CONSUMER_GROUP_HEARTBEAT, consumer("scratch", "a"))
    await broker.require(A.CONSUMER_GROUP_HEARTBEAT, {"group_id": "scratch", "member_id": "a", "member_epoch": -1})
    for number, name in enumerate(("a", "secret", "b"), 1):
        await create_groups(broker, name, offset=10 * number)
        transaction = {"transactional_id": name}
        producer = await broker.require(A.INIT_PRODUCER_ID, transaction | {"transaction_timeout_ms": 600_000})
        transaction |= {"producer_id": producer.producer_id, "topics": each("name", EXISTING, partitions=[0, 1])}
        await broker.require(A.ADD_PARTITIONS_TO_TXN, {"transactions": [transaction]})
        credential = {"name": name, "mechanism": 1, "iterations": 4096 + number, "salt": b"s", "salted_password": b"p"}
        await broker.require(A.ALTER_USER_SCRAM_CREDENTIALS, {"upsertions": [credential]})
    acls = [acl(LIMITED, "DENY", "ALL topic top-secret"), acl(LIMITED, "DENY", "DESCRIBE_CONFIGS topic opaque")]
    for kind in ("topic", "group", "transactional_id"):
        acls += acl(LIMITED, "ALLOW", f"ALL {kind} *"), acl(LIMITED, "DENY", f"ALL {kind} secret")
    await broker.require(A.CREATE_ACLS, {"creations": acls})


def consumer(group_id, topic):
    return JOIN | {"group_id": group_id, "member_id": topic, "subscribed_topic_names": [topic], "topic_partitions": []}


async def create_groups(broker, topic, offset):
    """Create a group of each type, in which only the second member or subtopology uses `topic`."""
    partitions = [{"partition_index": index, "committed_offset": offset + index} for index in (0, 1)]
    offsets = {"group_id": f"simple-{topic}", "topics": each("topic_id", EXISTING, partitions=partitions)}
    await broker.require(A.OFFSET_COMMIT, offsets)
    names = ("b" if topic == "a" else "a", topic)
    for name in names:
        await broker.require(A.CONSUMER_GROUP_HEARTBEAT, consumer(f"consumer-{topic}", name))
        member = {"group_id": f"share-{topic}", "member_id": name, "subscribed_topic_names": [name]}
        joined = await broker.require(A.SHARE_GROUP_HEARTBEAT, member)
        await asyncio.sleep(SETTLE_S)  # A partition is assigned once it has share state.
        await broker.require(A.SHARE_GROUP_HEARTBEAT, member | {"member_epoch": joined.member_epoch})
    subtopologies = [{"subtopology_id": str(number), "source_topics": [name]} for number, name in enumerate(names)]
    streams = {"group_id": f"streams-{topic}", "topology": {"subtopologies": subtopologies}}
    await broker.require(A.STREAMS_GROUP_HEARTBEAT, STREAMS_JOIN | streams)


@pytest.fixture(scope="module")
def broker():
    properties = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:{ADMIN};User:ANONYMOUS",
    }
    with simulated_broker(properties) as broker:
        broker.run(populate(broker))
        yield broker


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.key.name}-{case.version}".removesuffix("-None"))
def test_each_item_gets_the_result_that_it_gets_alone(broker, case):
    async def results_of(fields, user):
        response = await broker.send(case.key, fields, version=case.version, user=user)
        return list(flatten(getattr(response, case.results_field), VOLATILE_FIELDS.get(case.key)))

    async def check():
        assert errors_in(await broker.send(case.key, case.fields, version=case.version)) == case.errors
        for user in (ADMIN, LIMITED, STRANGER):
            alone = {line for fields in split(case.fields) for line in await results_of(fields, user)}
            for fields in (case.fields, backwards(case.fields)):
                assert Counter(await results_of(fields, user)) == Counter(alone), user

    broker.run(check())


@pytest.mark.parametrize("kind", ["consumer", "share", "streams"])
def test_group_is_hidden_if_any_member_uses_a_secret_topic(broker, kind):
    key, fields = A[f"{kind.upper()}_GROUP_DESCRIBE"], {"group_ids": [f"{kind}-b", f"{kind}-secret"]}
    response = broker.run(broker.send(key, fields, user=LIMITED))
    assert [group.error_code for group in response.groups] == [E.NONE, E.TOPIC_AUTHORIZATION_FAILED]


@pytest.mark.parametrize("key", [A.CONSUMER_GROUP_DESCRIBE, A.SHARE_GROUP_DESCRIBE, A.STREAMS_GROUP_DESCRIBE])
async def test_disabled_group_type_is_reported_for_every_group(key):
    async with Brokers() as brokers:
        response = await brokers.call(1, request_class(key)(group_ids=["a", "b"]), 1)
    assert {group.group_id: group.error_code for group in response.groups} == dict.fromkeys("ab", E.UNSUPPORTED_VERSION)


@pytest.mark.parametrize(
    ("key", "results_field", "name_field", "visible"),
    [
        (A.LIST_GROUPS, "groups", "group_id", {"simple-a", "simple-b", "share-a", "consumer-b"}),
        (A.LIST_TRANSACTIONS, "transaction_states", "transactional_id", {"a", "b"}),
        (A.DESCRIBE_TOPIC_PARTITIONS, "topics", "name", {"a", "b"}),
    ],
)
def test_listing_omits_only_the_secret_resources(broker, key, results_field, name_field, visible):
    response = broker.run(broker.require(key, {}, user=LIMITED))
    names = {getattr(result, name_field) for result in getattr(response, results_field)}
    assert names >= visible
    assert names.isdisjoint({"secret", "top-secret"})


def test_offsets_of_all_topics_omit_only_the_secret_ones(broker):
    fields = {"groups": each("group_id", ("simple-a", "simple-b"), topics=None)}
    groups = broker.run(broker.require(A.OFFSET_FETCH, fields, version=9, user=LIMITED)).groups
    offsets = [{t.name: [p.committed_offset for p in t.partitions] for t in group.topics} for group in groups]
    assert offsets == [{"a": [10, 11], "b": [10, 11]}, {"a": [30, 31], "b": [30, 31]}]

    fields = {"groups": each("group_id", ("share-secret", "share-b"), topics=None)}
    groups = broker.run(broker.require(A.DESCRIBE_SHARE_GROUP_OFFSETS, fields, user=LIMITED)).groups
    assert [{topic.topic_name for topic in group.topics} for group in groups] == [{"a"}, {"a", "b"}]


def test_denied_and_allowed_items_keep_the_order_of_the_request(broker):
    names = ["a", "secret", "missing", "top-secret", "b"]
    response = broker.run(broker.send(A.LIST_OFFSETS, {"topics": each("name", names)}, user=LIMITED))
    assert [topic.name for topic in response.topics] == names


def test_transaction_is_described_with_all_topics_that_are_not_secret(broker):
    response = broker.run(broker.require(A.DESCRIBE_TRANSACTIONS, {"transactional_ids": ["a"]}, user=LIMITED))
    topics = {topic.topic: sorted(topic.partitions) for topic in response.transaction_states[0].topics}
    assert topics == {"a": [0, 1], "b": [0, 1]}


SKIPPED = E.OPERATION_NOT_ATTEMPTED


@pytest.mark.parametrize(
    ("user", "of_a", "of_secret"),
    [
        (ADMIN, [SKIPPED, NO_PARTITION], [SKIPPED, NO_PARTITION]),
        (LIMITED, [SKIPPED, NO_PARTITION], [E.TOPIC_AUTHORIZATION_FAILED] * 2),
        (STRANGER, [E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED] * 2, [E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED] * 2),
    ],
)
def test_partitions_are_added_to_a_transaction_together_or_not_at_all(broker, user, of_a, of_secret):
    topics = each("name", ("a", "secret"), partitions=[0, 9])
    fields = {"v3_and_below_transactional_id": "a", "v3_and_below_topics": topics}
    response = broker.run(broker.send(A.ADD_PARTITIONS_TO_TXN, fields, version=3, user=user))
    errors = {
        topic.name: [result.partition_error_code for result in topic.results_by_partition]
        for topic in response.results_by_topic_v3_and_below
    }
    assert errors == {"a": of_a, "secret": of_secret}


def test_one_transactional_batch_needs_the_transactional_id_for_all_partitions(broker):
    transactional = batch("tea", producer_id=7_000, producer_epoch=0, base_sequence=0, transactional=True)
    data = [{"index": 0, "records": batch("tea")}, {"index": 1, "records": transactional}]
    fields = {"acks": 1, "transactional_id": "secret", "topic_data": [{"topic_id": "a", "partition_data": data}]}
    [topic] = broker.run(broker.send(A.PRODUCE, fields, user=LIMITED)).responses
    assert [result.error_code for result in topic.partition_responses] == [E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED] * 2


@pytest.mark.parametrize(
    ("key", "version"), [(A.OFFSET_COMMIT, 9), (A.OFFSET_DELETE, 0)], ids=["OFFSET_COMMIT", "OFFSET_DELETE"]
)
def test_topic_that_is_named_twice_gets_the_results_of_both_entries(broker, key, version):
    topics = [{"name": "a", "partitions": each("partition_index", indexes)} for indexes in ((8, 0), (9, 1))]
    [topic] = broker.run(broker.send(key, {"group_id": "scratch", "topics": topics}, version=version)).topics
    errors = {result.partition_index: result.error_code for result in topic.partitions}
    assert errors == {0: E.NONE, 1: E.NONE, 8: NO_PARTITION, 9: NO_PARTITION}
