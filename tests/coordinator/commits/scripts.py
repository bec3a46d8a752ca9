"""Client sessions that together send every kind of request whose response depends on a coordinator's log.

A script takes an unused group or transactional ID, yields its steps, and receives the response to each.

Apache Kafka's `GroupCoordinatorService` and `ShareCoordinatorService` run these requests as write operations, which
complete only when all earlier records of the partition are committed. Its transaction coordinator changes its state
only after the commit.
"""

from collections.abc import Sequence
from typing import NamedTuple

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey as A
from blumfeld.protocol.records import Record, build_batch

GROUPS, TRANSACTIONS, SHARES = "__consumer_offsets", "__transaction_state", "__share_group_state"
TOPIC = "t"
SUBSCRIPTION = b"\0\0" + b"\0\0\0\1\0\1t" + b"\xff\xff\xff\xff"
"""The version, topics and user data of a classic consumer."""
PARTITION = [{"partition_index": 0}]
ASSIGNED = [{"topic_id": TOPIC, "partitions": [0]}]
OFFSETS = {"topics": [{"name": TOPIC, "topic_id": TOPIC, "partitions": PARTITION}]}


class Step(NamedTuple):
    """A request. Without `writes` and `reads`, it only prepares the next step."""

    key: A
    fields: dict
    version: int | None = None
    writes: Sequence[str] = ()
    """The logs that the request writes to before its response, in order."""
    reads: str | None = None
    """The log whose earlier writes the response waits for, although the request writes nothing."""
    error: ErrorCode | None = None
    alongside: "Step | None" = None
    """Another member's request, which is sent first and completed by this one."""
    is_retried: bool = True
    then: Sequence[str] = ()
    """The logs that a coordinator writes to after the response, in order."""


def write_and_retry(log, key, fields, version=None, retry_error=None):
    """Yield a request that writes, and its retry, which finds the work done."""
    response = yield Step(key, fields, version, writes=[log])
    yield Step(key, fields, version, reads=log, error=retry_error)
    return response


# --- Groups ---


def _join(name, **fields):
    protocol = {"protocol_type": "consumer", "protocols": [{"name": "range", "metadata": SUBSCRIPTION}]}
    return {"group_id": name, "session_timeout_ms": 1_800_000, "rebalance_timeout_ms": 1_800_000, **protocol, **fields}


def _sync(name, joined):
    member = {"group_id": name, "member_id": joined.member_id, "generation_id": joined.generation_id}
    return member | {"protocol_type": "consumer", "protocol_name": "range"}


def _leave(name, joined):
    return {"group_id": name, "member_id": joined.member_id, "members": [{"member_id": joined.member_id}]}


def _consumer(name, **fields):
    subscription = {"subscribed_topic_names": [TOPIC], "topic_partitions": []}
    return {"group_id": name, "member_id": "m", "rebalance_timeout_ms": 1_800_000, **subscription, **fields}


def classic_group(name):
    # As in Kafka, the join phase does not wait for the log. A generation is stored together with its assignment.
    leader = yield Step(A.JOIN_GROUP, _join(name, group_instance_id="leader"))
    yield from write_and_retry(GROUPS, A.SYNC_GROUP, _sync(name, leader))
    restarted = yield Step(A.JOIN_GROUP, _join(name, group_instance_id="leader"), writes=[GROUPS])
    yield Step(A.LEAVE_GROUP, _leave(name, restarted), writes=[GROUPS])


def classic_follower(name):
    leader = yield Step(A.JOIN_GROUP, _join(name), 3)
    follower = yield Step(A.JOIN_GROUP, _join(name), error=ErrorCode.MEMBER_ID_REQUIRED)
    waiting = Step(A.JOIN_GROUP, _join(name, member_id=follower.member_id))
    leader = yield Step(A.JOIN_GROUP, _join(name, member_id=leader.member_id), alongside=waiting)
    waiting = Step(A.SYNC_GROUP, _sync(name, leader) | {"member_id": follower.member_id})
    yield Step(A.SYNC_GROUP, _sync(name, leader), writes=[GROUPS], alongside=waiting)
    yield waiting._replace(reads=GROUPS)


def _membership(key, join, owned):
    """Yield the heartbeats of a member: it joins, repeats its state in full and in short, changes it, and leaves."""
    joined = yield Step(key, join, writes=[GROUPS])
    short = {"group_id": join["group_id"], "member_id": "m", "member_epoch": joined.member_epoch}
    full = {field: value for field, value in join.items() if field != "topology"} | short | owned
    yield Step(key, full, reads=GROUPS)
    yield Step(key, short, reads=GROUPS)
    yield Step(key, short | {"rack_id": "other"}, writes=[GROUPS])
    yield Step(key, short | {"member_epoch": -1}, writes=[GROUPS])


def _static_membership(key, join):
    static = {"group_id": join["group_id"], "member_id": "m", "instance_id": "i"}
    yield Step(key, join | static, writes=[GROUPS])
    yield Step(key, static | {"member_epoch": -2}, writes=[GROUPS])
    yield Step(key, join | static | {"member_id": "restarted"}, writes=[GROUPS])


def consumer_group(name):
    yield from _membership(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name), {"topic_partitions": ASSIGNED})
    yield from _static_membership(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name))


def classic_member_of_a_consumer_group(name):
    yield Step(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name))
    joined = yield Step(A.JOIN_GROUP, _join(name), 3, writes=[GROUPS])
    yield Step(A.JOIN_GROUP, _join(name, member_id=joined.member_id), reads=GROUPS)
    yield Step(A.SYNC_GROUP, _sync(name, joined), reads=GROUPS)
    yield Step(A.LEAVE_GROUP, _leave(name, joined), 2, writes=[GROUPS])


def group_conversions(name):
    joined = yield Step(A.JOIN_GROUP, _join(name), 3)
    yield Step(A.SYNC_GROUP, _sync(name, joined))
    yield Step(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name), writes=[GROUPS])
    yield Step(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name, member_epoch=-1), writes=[GROUPS])
    yield Step(A.CONSUMER_GROUP_HEARTBEAT, _consumer(name, instance_id="i"))
    # A retry would take part in the join phase of the new classic group.
    yield Step(A.JOIN_GROUP, _join(name, group_instance_id="i"), writes=[GROUPS], is_retried=False)


def streams_group(name):
    join = {"group_id": name, "member_id": "m", "process_id": "p", "rebalance_timeout_ms": 1_800_000}
    join |= {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    join |= {"topology": {"subtopologies": [{"subtopology_id": "0", "source_topics": [TOPIC]}]}}
    owned = {"active_tasks": [{"subtopology_id": "0", "partitions": [0]}]}
    yield from _membership(A.STREAMS_GROUP_HEARTBEAT, join, owned)
    yield from _static_membership(A.STREAMS_GROUP_HEARTBEAT, join)


def share_group(name):
    join = {"group_id": name, "member_id": "m", "subscribed_topic_names": [TOPIC]}
    yield Step(A.SHARE_GROUP_HEARTBEAT, join | {"member_id": "first"})  # Initializes the share state.
    yield from _membership(A.SHARE_GROUP_HEARTBEAT, join, {})


# --- Offsets ---


def offsets(name):
    group, named = {"group_id": name}, {"topics": [{"name": TOPIC, "partition_indexes": [0]}]}
    for version in (2, None):  # The second commit repeats the offset.
        yield Step(A.OFFSET_COMMIT, group | OFFSETS, version, writes=[GROUPS])
    # Without `require_stable`, Kafka does not wait, but it reads the committed state.
    for fields in (group | named, group | {"topics": None}):
        for require_stable in (False, True):
            yield Step(A.OFFSET_FETCH, fields | {"require_stable": require_stable}, 7, reads=GROUPS)
    yield Step(A.OFFSET_FETCH, {"groups": [group | {"topics": None}]}, reads=GROUPS)
    yield from write_and_retry(GROUPS, A.OFFSET_DELETE, group | {"topics": [{"name": TOPIC, "partitions": PARTITION}]})
    yield from write_and_retry(GROUPS, A.DELETE_GROUPS, {"groups_names": [name]}, None, ErrorCode.GROUP_ID_NOT_FOUND)


def _start_offset(name):
    return {"group_id": name, "topics": [{"topic_name": TOPIC, "partitions": PARTITION}]}


def share_group_offsets(name):
    group, both = {"group_id": name}, [GROUPS, SHARES, GROUPS]
    yield Step(A.ALTER_SHARE_GROUP_OFFSETS, _start_offset(name), writes=both)
    yield Step(A.DESCRIBE_SHARE_GROUP_OFFSETS, {"groups": [group | {"topics": None}]}, reads=SHARES)
    deletion = group | {"topics": [{"topic_name": TOPIC}]}
    yield Step(A.DELETE_SHARE_GROUP_OFFSETS, deletion, writes=both)
    yield Step(A.DELETE_SHARE_GROUP_OFFSETS, deletion, reads=GROUPS, error=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    yield Step(A.ALTER_SHARE_GROUP_OFFSETS, _start_offset(name))
    yield Step(A.DELETE_GROUPS, {"groups_names": [name]}, writes=[*both, GROUPS])


# --- Share state ---


def share_state(name):
    def request(**fields):
        return {"group_id": name, "topics": [{"topic_id": TOPIC, "partitions": [{"partition": 0, **fields}]}]}

    yield from write_and_retry(SHARES, A.INITIALIZE_SHARE_GROUP_STATE, request(state_epoch=1, start_offset=-1))
    yield from write_and_retry(SHARES, A.READ_SHARE_GROUP_STATE, request(leader_epoch=1))
    yield Step(A.WRITE_SHARE_GROUP_STATE, request(state_epoch=1, leader_epoch=1, start_offset=1), writes=[SHARES])
    yield Step(A.READ_SHARE_GROUP_STATE_SUMMARY, request(leader_epoch=1), reads=SHARES)
    yield Step(A.INITIALIZE_SHARE_GROUP_STATE, request(), reads=SHARES, error=ErrorCode.FENCED_STATE_EPOCH)
    for key, fields in ((A.READ_SHARE_GROUP_STATE, request()), (A.WRITE_SHARE_GROUP_STATE, request(state_epoch=1))):
        yield Step(key, fields, reads=SHARES, error=ErrorCode.FENCED_LEADER_EPOCH)
    yield from write_and_retry(SHARES, A.DELETE_SHARE_GROUP_STATE, request())


def _produce(transactional_id=None, **producer):
    records = build_batch([Record(offset, 0, None, b"") for offset in range(3)], **producer)
    data = [{"topic_id": TOPIC, "partition_data": [{"index": 0, "records": records}]}]
    return {"transactional_id": transactional_id, "acks": -1, "timeout_ms": 500, "topic_data": data}


def acknowledgements(name):
    def request(epoch, *accepted):
        batches = [{"first_offset": offset, "last_offset": offset, "acknowledge_types": [1]} for offset in accepted]
        topics = [{"topic_id": TOPIC, "partitions": [{"partition_index": 0, "acknowledgement_batches": batches}]}]
        return {"group_id": name, "member_id": "m", "share_session_epoch": epoch, "topics": topics}

    yield Step(A.PRODUCE, _produce())
    yield Step(A.ALTER_SHARE_GROUP_OFFSETS, _start_offset(name))
    yield Step(A.SHARE_FETCH, request(0) | {"max_records": 3, "batch_size": 3, "max_wait_ms": 500, "min_bytes": 1})
    yield Step(A.SHARE_ACKNOWLEDGE, request(1, 0), writes=[SHARES])
    yield Step(A.SHARE_FETCH, request(2, 1), writes=[SHARES])
    yield Step(A.SHARE_ACKNOWLEDGE, request(-1, 2), writes=[SHARES])


# --- Transactions ---


def _init(name):
    return {"transactional_id": name, "transaction_timeout_ms": 900_000}


def _producer(name, response):
    return {"transactional_id": name, "producer_id": response.producer_id, "producer_epoch": response.producer_epoch}


def _add_partition(producer, *, verify_only=False):
    added = producer | {"topics": [{"name": TOPIC, "partitions": [0]}]}
    old_layout = {f"v3_and_below_{field}": value for field, value in added.items()}
    return old_layout | {"transactions": [added | {"verify_only": verify_only}]}


def transaction_version_1(name):
    producer = _producer(name, (yield Step(A.INIT_PRODUCER_ID, _init(name), writes=[TRANSACTIONS])))
    yield from write_and_retry(TRANSACTIONS, A.ADD_PARTITIONS_TO_TXN, _add_partition(producer), 3)
    yield Step(A.ADD_PARTITIONS_TO_TXN, _add_partition(producer, verify_only=True), reads=TRANSACTIONS)
    yield from write_and_retry(TRANSACTIONS, A.ADD_OFFSETS_TO_TXN, producer | {"group_id": name})
    yield Step(A.TXN_OFFSET_COMMIT, producer | {"group_id": name} | OFFSETS, 4, writes=[GROUPS])
    yield from write_and_retry(TRANSACTIONS, A.END_TXN, producer | {"committed": True}, 4)


def transaction_version_2(name):
    producer = _producer(name, (yield Step(A.INIT_PRODUCER_ID, _init(name))))
    yield Step(A.PRODUCE, _produce(**producer, base_sequence=0, transactional=True), writes=[TRANSACTIONS, TOPIC])
    for committed in (True, False):
        yield Step(A.TXN_OFFSET_COMMIT, producer | {"group_id": name} | OFFSETS, writes=[TRANSACTIONS, GROUPS])
        ended = yield from write_and_retry(TRANSACTIONS, A.END_TXN, producer | {"committed": committed})
        producer = _producer(name, ended)


def producer_fencing(name):
    old = _producer(name, (yield Step(A.INIT_PRODUCER_ID, _init(name))))
    for _ in range(2):
        bumped = yield Step(A.INIT_PRODUCER_ID, _init(name) | old, writes=[TRANSACTIONS])
    yield Step(A.ADD_PARTITIONS_TO_TXN, _add_partition(_producer(name, bumped)), writes=[TRANSACTIONS])
    yield Step(A.INIT_PRODUCER_ID, _init(name), writes=[TRANSACTIONS], error=ErrorCode.CONCURRENT_TRANSACTIONS)
    for key, fields in (
        (A.INIT_PRODUCER_ID, _init(name) | old),
        (A.ADD_PARTITIONS_TO_TXN, _add_partition(old)),
        (A.ADD_PARTITIONS_TO_TXN, _add_partition(old, verify_only=True)),
        (A.END_TXN, old),
    ):
        yield Step(key, fields, reads=TRANSACTIONS, error=ErrorCode.PRODUCER_FENCED)


def transaction_marker(name):
    response = yield Step(A.INIT_PRODUCER_ID, _init(name))
    yield Step(A.TXN_OFFSET_COMMIT, _producer(name, response) | {"group_id": name} | OFFSETS)
    for topic in (GROUPS, TOPIC):
        marker = {"producer_id": response.producer_id, "topics": [{"name": topic, "partition_indexes": [0]}]}
        yield Step(A.WRITE_TXN_MARKERS, {"markers": [marker]}, writes=[topic])


def transaction_completion(name):
    """End transactions of one partition each. The next state may be written only after the marker is committed."""
    producer = _producer(name, (yield Step(A.INIT_PRODUCER_ID, _init(name))))
    for committed in (True, False):
        for topic in (TOPIC, GROUPS):
            if topic == TOPIC:
                yield Step(A.PRODUCE, _produce(**producer, base_sequence=0, transactional=True))
            else:
                yield Step(A.TXN_OFFSET_COMMIT, producer | {"group_id": name} | OFFSETS)
            end = producer | {"committed": committed}
            producer = _producer(name, (yield Step(A.END_TXN, end, writes=[TRANSACTIONS], then=[topic, TRANSACTIONS])))


def idempotent_produce(name):
    del name
    response = yield Step(A.INIT_PRODUCER_ID, _init(None))
    batch = _produce(producer_id=response.producer_id, producer_epoch=0, base_sequence=0)
    yield Step(A.PRODUCE, batch, writes=[TOPIC])


SCRIPTS = (
    classic_group,
    classic_follower,
    consumer_group,
    classic_member_of_a_consumer_group,
    group_conversions,
    streams_group,
    share_group,
    offsets,
    share_group_offsets,
    share_state,
    acknowledgements,
    transaction_version_1,
    transaction_version_2,
    producer_fencing,
    transaction_marker,
    transaction_completion,
    idempotent_produce,
)
