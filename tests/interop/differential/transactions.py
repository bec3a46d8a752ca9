"""Differential steps for transactions in protocol versions 1 and 2, including the error cases."""

from __future__ import annotations

from typing import Any, NamedTuple

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest
from blumfeld.protocol.messages.describe_transactions import DescribeTransactionsRequest
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from blumfeld.protocol.partitioning import partition_for
from tests.helpers.waiting import wait_until
from tests.interop.differential.records import batch, topic_data
from tests.interop.differential.script import LOAD_TIMEOUT_S, Script
from tests.interop.differential.topics import create_topics

STATES = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "What")
HOUR_MS = 3_600_000
STATE_PARTITIONS = 50


class Producer(NamedTuple):
    """The identity of a transactional producer."""

    transactional_id: str
    producer_id: int
    producer_epoch: int


def init_producer(script: Script, name: str) -> Producer:
    """Initialize a transactional producer without recording the responses."""
    request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=60_000)
    wait_until(lambda: script.send_unrecorded(request, 4).error_code == 0)
    response = script.send_unrecorded(request, 4)
    return Producer(name, response.producer_id, response.producer_epoch)


def is_loaded(script: Script) -> bool:
    """Return whether every partition of the transaction state topic is loaded, by querying one unused ID in each."""
    names = list({partition_for(name, STATE_PARTITIONS): name for name in map(str, range(1000))}.values())
    assert len(names) == STATE_PARTITIONS
    states = script.send_unrecorded(DescribeTransactionsRequest(transactional_ids=names), 0).transaction_states
    return all(state.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND for state in states)


def wait_for_markers(script: Script, name: str) -> None:
    """Wait until no transaction markers are pending for this transactional ID."""
    request = DescribeTransactionsRequest(transactional_ids=[name])
    wait_until(
        lambda: not script.send_unrecorded(request, 0).transaction_states[0].transaction_state.startswith("Prepare")
    )


def add(producer: Producer, version: int, topics: dict[str, list[int]], *, verify_only: bool = False) -> Any:
    named = [AddPartitionsToTxnTopic(name=name, partitions=partitions) for name, partitions in topics.items()]
    if version < 4:
        fields: Any = {f"v3_and_below_{name}": value for name, value in producer._asdict().items()}
        return AddPartitionsToTxnRequest(v3_and_below_topics=named, **fields)
    transaction = AddPartitionsToTxnRequest.Transaction(**producer._asdict(), topics=named, verify_only=verify_only)
    return AddPartitionsToTxnRequest(transactions=[transaction])


def write(producer: Producer, topic: str, *, sequence: int = 0, index: int = 0) -> Any:
    data = batch(
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        base_sequence=sequence,
        transactional=True,
    )
    return ProduceRequest(
        transactional_id=producer.transactional_id,
        acks=-1,
        timeout_ms=5000,
        topic_data=[topic_data(topic, data, index=index)],
    )


def end(producer: Producer, *, committed: bool = True) -> Any:
    return EndTxnRequest(**producer._asdict(), committed=committed)


def invalid_identities(producer: Producer) -> dict[str, Producer]:
    """Return invalid variants of the producer's identity, by step label."""
    return {
        "unknown id": producer._replace(transactional_id="nobody"),
        "no id": producer._replace(transactional_id=""),
        "another producer": producer._replace(producer_id=producer.producer_id + 1_000_000),
        "an old epoch": producer._replace(producer_epoch=producer.producer_epoch - 1),
        "a later epoch": producer._replace(producer_epoch=producer.producer_epoch + 1),
        "no epoch": producer._replace(producer_epoch=-1),
    }


def producers(script: Script) -> None:
    def ask(step: str, name: str | None, version: int, **fields: Any) -> Any:
        request = InitProducerIdRequest(transactional_id=name, **{"transaction_timeout_ms": 60_000, **fields})
        return script.record(f"transactions/init producer id: {step}", request, version)

    for key in ("t", ""):
        request = FindCoordinatorRequest(key_type=1, coordinator_keys=[key])
        script.send_unrecorded(request, 4)
        wait_until(
            lambda asked=request: script.send_unrecorded(asked, 4).coordinators[0].error_code != 15,
            timeout_s=LOAD_TIMEOUT_S,
        )
        script.record(f"transactions/find coordinator of {key!r}", request, 4)
    wait_until(lambda: is_loaded(script), timeout_s=LOAD_TIMEOUT_S)
    init_producer(script, "versions")
    for version in range(6):
        ask(f"version {version}", "versions", version)
    for timeout in (0, -1, 1, 900_000, 900_001, 2**31 - 1):
        ask(f"timeout {timeout}", f"timeout{timeout}", 4, transaction_timeout_ms=timeout)
    ask("no name", "", 4)
    producer = init_producer(script, "again")
    mine = {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch}
    ask("with its own epoch", "again", 4, **mine)
    ask("with its own epoch once more", "again", 4, **mine)
    ask("with an old epoch", "again", 4, producer_id=producer.producer_id, producer_epoch=producer.producer_epoch - 1)
    ask("with a later epoch", "again", 4, producer_id=producer.producer_id, producer_epoch=producer.producer_epoch + 9)
    ask("with an old epoch in version 3", "again", 3, **mine)
    ask("with another producer", "again", 4, producer_id=producer.producer_id + 1_000_000, producer_epoch=0)
    ask("an id without an epoch", "again", 4, producer_id=producer.producer_id)
    ask("of nobody with an epoch", "not yet", 4, producer_id=5, producer_epoch=0)


def add_to_transaction(script: Script) -> None:
    create_topics(script, "joined", partitions=2)
    producer = init_producer(script, "joining")

    def ask(step: str, producer: Producer, topics: dict[str, list[int]], version: int = 3, **how: Any) -> None:
        script.record(f"transactions/add partitions: {step}", add(producer, version, topics, **how), version)

    ask("verified before they are there", producer, {"joined": [0]}, 4, verify_only=True)
    ask("nothing", producer, {})
    for version in (3, 4, 5):
        for title, other in invalid_identities(producer).items():
            ask(f"{title}, version {version}", other, {"joined": [0]}, version)
        ask(f"an unknown topic, version {version}", producer, {"joined": [0], "nothing": [0]}, version)
        ask(f"an unknown partition, version {version}", producer, {"joined": [0, 7]}, version)
    for version in range(6):
        ask(f"version {version}", producer, {"joined": [0]}, version)
    ask("verified", producer, {"joined": [0]}, 4, verify_only=True)
    ask("verified, but others", producer, {"joined": [0, 1]}, 5, verify_only=True)
    for version in range(5):
        request = AddOffsetsToTxnRequest(**producer._asdict(), group_id="g")
        script.record(f"transactions/add offsets: version {version}", request, version)
        for title, other in invalid_identities(producer).items():
            request = AddOffsetsToTxnRequest(**other._asdict(), group_id="g")
            script.record(f"transactions/add offsets: {title}, version {version}", request, version)
    script.record("transactions/add offsets: no group", AddOffsetsToTxnRequest(**producer._asdict(), group_id=""), 3)


def end_transaction(script: Script) -> None:
    create_topics(script, "ended", partitions=2)
    for version in range(6):
        producer = init_producer(script, f"ending-{version}")

        def ask(step: str, producer: Producer, *, committed: bool = True, version: int = version) -> Any:
            wait_for_markers(script, f"ending-{version}")
            step = f"transactions/end: {step}, version {version}"
            return script.record(step, end(producer, committed=committed), version)

        for title, other in invalid_identities(producer).items():
            ask(title, other)
        ask("nothing to abort", producer, committed=False)
        ask("nothing to commit", producer)
        for committed in (True, False):
            producer = init_producer(script, f"ending-{version}")
            script.send_unrecorded(add(producer, 3, {"ended": [0]}), 3)
            title = "commit" if committed else "abort"
            ask(title, producer, committed=committed)
            ask(f"{title} again", producer, committed=committed)
            ask(f"{title}, then the other", producer, committed=not committed)


def transactional_produce(script: Script) -> None:
    create_topics(script, "written", partitions=2)

    def ask(step: str, request: Any, version: int) -> Any:
        return script.record(f"transactions/produce: {step}", request, version)

    for version in (9, 11, 12):
        producer = init_producer(script, f"writing-{version}")
        if version < 12:
            ask(f"a partition that was not added, version {version}", write(producer, "written"), version)
            script.send_unrecorded(add(producer, 3, {"written": [0]}), 3)
        for title, other in invalid_identities(producer).items():
            if title != "a later epoch":
                ask(f"{title}, version {version}", write(other, "written"), version)
        ask(f"the first, version {version}", write(producer, "written"), version)
        ask(f"the second, version {version}", write(producer, "written", sequence=1), version)
        ask(f"a gap, version {version}", write(producer, "written", sequence=7), version)
        script.send_unrecorded(end(producer, committed=version != 11), 4)
        wait_for_markers(script, producer.transactional_id)
        ask(f"after the end, version {version}", write(producer, "written", sequence=2), version)
    record_partition_state(script, "written")
    producer = init_producer(script, "open")
    script.send_unrecorded(write(producer, "written"), 12)
    record_partition_state(script, "written", "with an open one")
    script.send_unrecorded(end(producer), 4)
    wait_for_markers(script, "open")


def record_partition_state(script: Script, topic: str, when: str = "ended") -> None:
    """Record the ListOffsets, Fetch and DescribeProducers responses for partition 0."""
    for isolation in (0, 1):
        at = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=-1)
        topics = [ListOffsetsRequest.Topic(name=topic, partitions=[at])]
        request: Any = ListOffsetsRequest(replica_id=-1, isolation_level=isolation, topics=topics)
        script.record(f"transactions/{when}: the end at isolation {isolation}", request, 7)
        part = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
        fetched = [FetchRequest.Topic(topic=topic, partitions=[part])]
        request = FetchRequest(max_wait_ms=0, min_bytes=0, isolation_level=isolation, topics=fetched)
        script.record(f"transactions/{when}: records at isolation {isolation}", request, 11)
    request = DescribeProducersRequest(topics=[DescribeProducersRequest.Topic(name=topic, partition_indexes=[0])])
    script.record(f"transactions/{when}: producers", request, 0)


def offsets(script: Script) -> None:
    create_topics(script, "positions")
    request = FindCoordinatorRequest(key_type=0, coordinator_keys=["positions-group"])
    wait_until(lambda: script.send_unrecorded(request, 4).coordinators[0].error_code == 0, timeout_s=LOAD_TIMEOUT_S)

    def commit(producer: Producer, group: str = "positions-group", **fields: Any) -> Any:
        at = TxnOffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=5, committed_metadata="m")
        nowhere = TxnOffsetCommitRequest.Topic.Partition(partition_index=9, committed_offset=5, committed_metadata="m")
        topics = [
            TxnOffsetCommitRequest.Topic(name="positions", partitions=[at, nowhere]),
            TxnOffsetCommitRequest.Topic(name="nothing", partitions=[at]),
        ]
        return TxnOffsetCommitRequest(**producer._asdict(), group_id=group, topics=topics, **fields)

    def ask(step: str, request: Any, version: int) -> None:
        script.record(f"transactions/offsets: {step}, version {version}", request, version)

    for version in range(6):
        producer = init_producer(script, f"positions-{version}")
        group = f"positions-group-{version}"
        if version < 5:
            ask("a group that was not added", commit(producer, group), version)
            script.send_unrecorded(AddOffsetsToTxnRequest(**producer._asdict(), group_id=group), 3)
        for title, other in invalid_identities(producer).items():
            if title != "a later epoch":
                ask(title, commit(other, group), version)
        ask("good", commit(producer, group), version)
        if version >= 3:
            ask(
                "a member that is none",
                commit(producer, group, member_id="m", generation_id_or_member_epoch=1),
                version,
            )
            ask("a generation that is none", commit(producer, group, generation_id_or_member_epoch=3), version)
        ask("no group", commit(producer, ""), version)
        fetched = OffsetFetchRequest.Group(group_id=group, topics=None)
        for stable in (False, True):
            ask(f"fetched, stable: {stable}", OffsetFetchRequest(groups=[fetched], require_stable=stable), 8) if (
                version == 5
            ) else None
        script.send_unrecorded(end(producer), 4)
        wait_for_markers(script, producer.transactional_id)
    fetched = OffsetFetchRequest.Group(group_id="positions-group-5", topics=None)
    script.record("transactions/offsets: committed", OffsetFetchRequest(groups=[fetched], require_stable=True), 8)


def write_markers(script: Script) -> None:
    create_topics(script, "marked", partitions=2)

    def ask(step: str, topics: dict[str, list[int]], version: int = 1, **fields: Any) -> None:
        named = [
            WriteTxnMarkersRequest.Marker.Topic(name=name, partition_indexes=indexes)
            for name, indexes in topics.items()
        ]
        values: Any = {"producer_id": 88_000, "producer_epoch": 5, "transaction_result": True, "coordinator_epoch": 3}
        marker = WriteTxnMarkersRequest.Marker(topics=named, **{**values, **fields})
        script.record(f"transactions/markers: {step}", WriteTxnMarkersRequest(markers=[marker]), version)

    script.record("transactions/markers: none", WriteTxnMarkersRequest(markers=[]), 1)
    ask("of a producer that is not known", {"marked": [0]})
    ask("the same again", {"marked": [0]})
    ask("of an old epoch", {"marked": [0]}, producer_epoch=4)
    ask("of an old coordinator", {"marked": [0]}, coordinator_epoch=2)
    ask("of a later coordinator", {"marked": [0]}, coordinator_epoch=4, transaction_result=False)
    ask("of the same epoch, transaction version 2", {"marked": [0]}, 2, transaction_version=2, coordinator_epoch=4)
    ask("of the next epoch, transaction version 2", {"marked": [0]}, 2, transaction_version=2, producer_epoch=6)
    ask("good and bad", {"marked": [0, 1, 7], "nothing": [0]})
    ask("no partitions", {"marked": []})
    ask("the offsets topic", {"__consumer_offsets": [0]})


def describe_transactions(script: Script) -> None:
    create_topics(script, "looked-at", partitions=2)
    producer = init_producer(script, "looked-at")
    for name in ("looked-at", "nobody", ""):
        script.record(f"transactions/describe {name!r}", DescribeTransactionsRequest(transactional_ids=[name]), 0)
    script.send_unrecorded(add(producer, 3, {"looked-at": [0, 1]}), 3)
    script.record(
        "transactions/describe one that is open", DescribeTransactionsRequest(transactional_ids=["looked-at"]), 0
    )
    script.record("transactions/describe nothing", DescribeTransactionsRequest(transactional_ids=[]), 0)

    def ask(step: str, version: int = 2, **fields: Any) -> None:
        request = ListTransactionsRequest(**{"state_filters": [], "producer_id_filters": [], **fields})
        script.record(f"transactions/list: {step}", request, version)

    for state in STATES:
        ask(f"state {state}", state_filters=[state], transactional_id_pattern="looked.*")
    ask("state in small letters", state_filters=["ongoing"], transactional_id_pattern="looked.*")
    ask("by producer", producer_id_filters=[producer.producer_id])
    ask("by a producer that is none", producer_id_filters=[1 << 60])
    for duration in (-1, 0, HOUR_MS):
        ask(f"duration {duration}", duration_filter=duration, transactional_id_pattern="looked.*")
    for pattern in ("looked-at", "looked", "^looked-at$", "", "[", "(?i)LOOKED-AT", "lo+ked.*|x"):
        ask(f"pattern {pattern!r}", transactional_id_pattern=pattern, state_filters=["Ongoing"])
    for version in range(3):
        ask(f"version {version}", version, state_filters=["Ongoing"])


SECTIONS = (
    producers,
    add_to_transaction,
    end_transaction,
    transactional_produce,
    offsets,
    write_markers,
    describe_transactions,
)
