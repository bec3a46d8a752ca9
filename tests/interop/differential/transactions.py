"""Differential steps for transactions in protocol versions 1 and 2, including the error cases."""

from __future__ import annotations

from typing import Any, NamedTuple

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
from tests.interop.differential.records import asked, batch
from tests.interop.differential.script import Script
from tests.interop.differential.topics import make

STATES = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "What")
HOUR_MS = 3_600_000


class Producer(NamedTuple):
    """The identity of a transactional producer."""

    transactional_id: str
    producer_id: int
    producer_epoch: int


def begin(script: Script, name: str) -> Producer:
    """Initialize a transactional producer without recording the responses."""
    request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=60_000)
    script.until(lambda: script.quietly(request, 4).error_code == 0)
    answer = script.quietly(request, 4)
    return Producer(name, answer.producer_id, answer.producer_epoch)


def calm(script: Script, name: str) -> None:
    """Wait until no transaction markers are pending for this transactional ID."""
    request = DescribeTransactionsRequest(transactional_ids=[name])
    script.until(lambda: not script.quietly(request, 0).transaction_states[0].transaction_state.startswith("Prepare"))


def add(who: Producer, version: int, topics: dict[str, list[int]], *, verify_only: bool = False) -> Any:
    named = [AddPartitionsToTxnTopic(name=name, partitions=partitions) for name, partitions in topics.items()]
    if version < 4:
        fields: Any = {f"v3_and_below_{name}": value for name, value in who._asdict().items()}
        return AddPartitionsToTxnRequest(v3_and_below_topics=named, **fields)
    transaction = AddPartitionsToTxnRequest.Transaction(**who._asdict(), topics=named, verify_only=verify_only)
    return AddPartitionsToTxnRequest(transactions=[transaction])


def write(who: Producer, topic: str, *, sequence: int = 0, index: int = 0) -> Any:
    data = batch(
        producer_id=who.producer_id, producer_epoch=who.producer_epoch, base_sequence=sequence, transactional=True
    )
    return ProduceRequest(
        transactional_id=who.transactional_id, acks=-1, timeout_ms=5000, topic_data=[asked(topic, data, index=index)]
    )


def end(who: Producer, *, committed: bool = True) -> Any:
    return EndTxnRequest(**who._asdict(), committed=committed)


def wrong(who: Producer) -> dict[str, Producer]:
    """Return invalid variants of the producer's identity, by step label."""
    return {
        "unknown id": who._replace(transactional_id="nobody"),
        "no id": who._replace(transactional_id=""),
        "another producer": who._replace(producer_id=who.producer_id + 1_000_000),
        "an old epoch": who._replace(producer_epoch=who.producer_epoch - 1),
        "a later epoch": who._replace(producer_epoch=who.producer_epoch + 1),
        "no epoch": who._replace(producer_epoch=-1),
    }


def producers(script: Script) -> None:
    def ask(step: str, name: str | None, version: int, **fields: Any) -> Any:
        request = InitProducerIdRequest(transactional_id=name, **{"transaction_timeout_ms": 60_000, **fields})
        return script.ask(f"transactions/init producer id: {step}", request, version)

    for key in ("t", ""):
        request = FindCoordinatorRequest(key_type=1, coordinator_keys=[key])
        script.quietly(request, 4)
        script.until(lambda asked=request: script.quietly(asked, 4).coordinators[0].error_code != 15)
        script.ask(f"transactions/find coordinator of {key!r}", request, 4)
    begin(script, "versions")
    for version in range(6):
        ask(f"version {version}", "versions", version)
    for timeout in (0, -1, 1, 900_000, 900_001, 2**31 - 1):
        ask(f"timeout {timeout}", f"timeout{timeout}", 4, transaction_timeout_ms=timeout)
    ask("no name", "", 4)
    who = begin(script, "again")
    mine = {"producer_id": who.producer_id, "producer_epoch": who.producer_epoch}
    ask("with its own epoch", "again", 4, **mine)
    ask("with its own epoch once more", "again", 4, **mine)
    ask("with an old epoch", "again", 4, producer_id=who.producer_id, producer_epoch=who.producer_epoch - 1)
    ask("with a later epoch", "again", 4, producer_id=who.producer_id, producer_epoch=who.producer_epoch + 9)
    ask("with an old epoch in version 3", "again", 3, **mine)
    ask("with another producer", "again", 4, producer_id=who.producer_id + 1_000_000, producer_epoch=0)
    ask("an id without an epoch", "again", 4, producer_id=who.producer_id)
    ask("of nobody with an epoch", "not yet", 4, producer_id=5, producer_epoch=0)


def joining(script: Script) -> None:
    make(script, "joined", partitions=2)
    who = begin(script, "joining")

    def ask(step: str, who: Producer, topics: dict[str, list[int]], version: int = 3, **how: Any) -> None:
        script.ask(f"transactions/add partitions: {step}", add(who, version, topics, **how), version)

    ask("verified before they are there", who, {"joined": [0]}, 4, verify_only=True)
    ask("nothing", who, {})
    for version in (3, 4, 5):
        for title, other in wrong(who).items():
            ask(f"{title}, version {version}", other, {"joined": [0]}, version)
        ask(f"an unknown topic, version {version}", who, {"joined": [0], "nothing": [0]}, version)
        ask(f"an unknown partition, version {version}", who, {"joined": [0, 7]}, version)
    for version in range(6):
        ask(f"version {version}", who, {"joined": [0]}, version)
    ask("verified", who, {"joined": [0]}, 4, verify_only=True)
    ask("verified, but others", who, {"joined": [0, 1]}, 5, verify_only=True)
    for version in range(5):
        request = AddOffsetsToTxnRequest(**who._asdict(), group_id="g")
        script.ask(f"transactions/add offsets: version {version}", request, version)
        for title, other in wrong(who).items():
            request = AddOffsetsToTxnRequest(**other._asdict(), group_id="g")
            script.ask(f"transactions/add offsets: {title}, version {version}", request, version)
    script.ask("transactions/add offsets: no group", AddOffsetsToTxnRequest(**who._asdict(), group_id=""), 3)


def ending(script: Script) -> None:
    make(script, "ended", partitions=2)
    for version in range(6):
        who = begin(script, f"ending-{version}")

        def ask(step: str, who: Producer, *, committed: bool = True, version: int = version) -> Any:
            calm(script, f"ending-{version}")
            step = f"transactions/end: {step}, version {version}"
            return script.ask(step, end(who, committed=committed), version)

        for title, other in wrong(who).items():
            ask(title, other)
        ask("nothing to abort", who, committed=False)
        ask("nothing to commit", who)
        for committed in (True, False):
            who = begin(script, f"ending-{version}")
            script.quietly(add(who, 3, {"ended": [0]}), 3)
            title = "commit" if committed else "abort"
            ask(title, who, committed=committed)
            ask(f"{title} again", who, committed=committed)
            ask(f"{title}, then the other", who, committed=not committed)


def writing(script: Script) -> None:
    make(script, "written", partitions=2)

    def ask(step: str, request: Any, version: int) -> Any:
        return script.ask(f"transactions/produce: {step}", request, version)

    for version in (9, 11, 12):
        who = begin(script, f"writing-{version}")
        if version < 12:
            ask(f"a partition that was not added, version {version}", write(who, "written"), version)
            script.quietly(add(who, 3, {"written": [0]}), 3)
        for title, other in wrong(who).items():
            if title != "a later epoch":
                ask(f"{title}, version {version}", write(other, "written"), version)
        ask(f"the first, version {version}", write(who, "written"), version)
        ask(f"the second, version {version}", write(who, "written", sequence=1), version)
        ask(f"a gap, version {version}", write(who, "written", sequence=7), version)
        script.quietly(end(who, committed=version != 11), 4)
        calm(script, who.transactional_id)
        ask(f"after the end, version {version}", write(who, "written", sequence=2), version)
    look(script, "written")
    who = begin(script, "open")
    script.quietly(write(who, "written"), 12)
    look(script, "written", "with an open one")
    script.quietly(end(who), 4)
    calm(script, "open")


def look(script: Script, topic: str, when: str = "ended") -> None:
    """Record the ListOffsets, Fetch and DescribeProducers responses for partition 0."""
    for isolation in (0, 1):
        at = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=-1)
        topics = [ListOffsetsRequest.Topic(name=topic, partitions=[at])]
        request: Any = ListOffsetsRequest(replica_id=-1, isolation_level=isolation, topics=topics)
        script.ask(f"transactions/{when}: the end at isolation {isolation}", request, 7)
        part = FetchRequest.Topic.Partition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
        fetched = [FetchRequest.Topic(topic=topic, partitions=[part])]
        request = FetchRequest(max_wait_ms=0, min_bytes=0, isolation_level=isolation, topics=fetched)
        script.ask(f"transactions/{when}: records at isolation {isolation}", request, 11)
    request = DescribeProducersRequest(topics=[DescribeProducersRequest.Topic(name=topic, partition_indexes=[0])])
    script.ask(f"transactions/{when}: producers", request, 0)


def offsets(script: Script) -> None:
    make(script, "positions")
    request = FindCoordinatorRequest(key_type=0, coordinator_keys=["positions-group"])
    script.until(lambda: script.quietly(request, 4).coordinators[0].error_code == 0)

    def commit(who: Producer, group: str = "positions-group", **fields: Any) -> Any:
        at = TxnOffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=5, committed_metadata="m")
        nowhere = TxnOffsetCommitRequest.Topic.Partition(partition_index=9, committed_offset=5, committed_metadata="m")
        topics = [
            TxnOffsetCommitRequest.Topic(name="positions", partitions=[at, nowhere]),
            TxnOffsetCommitRequest.Topic(name="nothing", partitions=[at]),
        ]
        return TxnOffsetCommitRequest(**who._asdict(), group_id=group, topics=topics, **fields)

    def ask(step: str, request: Any, version: int) -> None:
        script.ask(f"transactions/offsets: {step}, version {version}", request, version)

    for version in range(6):
        who = begin(script, f"positions-{version}")
        group = f"positions-group-{version}"
        if version < 5:
            ask("a group that was not added", commit(who, group), version)
            script.quietly(AddOffsetsToTxnRequest(**who._asdict(), group_id=group), 3)
        for title, other in wrong(who).items():
            if title != "a later epoch":
                ask(title, commit(other, group), version)
        ask("good", commit(who, group), version)
        if version >= 3:
            ask("a member that is none", commit(who, group, member_id="m", generation_id_or_member_epoch=1), version)
            ask("a generation that is none", commit(who, group, generation_id_or_member_epoch=3), version)
        ask("no group", commit(who, ""), version)
        fetched = OffsetFetchRequest.Group(group_id=group, topics=None)
        for stable in (False, True):
            ask(f"fetched, stable: {stable}", OffsetFetchRequest(groups=[fetched], require_stable=stable), 8) if (
                version == 5
            ) else None
        script.quietly(end(who), 4)
        calm(script, who.transactional_id)
    fetched = OffsetFetchRequest.Group(group_id="positions-group-5", topics=None)
    script.ask("transactions/offsets: committed", OffsetFetchRequest(groups=[fetched], require_stable=True), 8)


def marking(script: Script) -> None:
    make(script, "marked", partitions=2)

    def ask(step: str, topics: dict[str, list[int]], version: int = 1, **fields: Any) -> None:
        named = [
            WriteTxnMarkersRequest.Marker.Topic(name=name, partition_indexes=indexes)
            for name, indexes in topics.items()
        ]
        values: Any = {"producer_id": 88_000, "producer_epoch": 5, "transaction_result": True, "coordinator_epoch": 3}
        marker = WriteTxnMarkersRequest.Marker(topics=named, **{**values, **fields})
        script.ask(f"transactions/markers: {step}", WriteTxnMarkersRequest(markers=[marker]), version)

    script.ask("transactions/markers: none", WriteTxnMarkersRequest(markers=[]), 1)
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


def looking(script: Script) -> None:
    make(script, "looked-at", partitions=2)
    who = begin(script, "looked-at")
    for name in ("looked-at", "nobody", ""):
        script.ask(f"transactions/describe {name!r}", DescribeTransactionsRequest(transactional_ids=[name]), 0)
    script.quietly(add(who, 3, {"looked-at": [0, 1]}), 3)
    script.ask(
        "transactions/describe one that is open", DescribeTransactionsRequest(transactional_ids=["looked-at"]), 0
    )
    script.ask("transactions/describe nothing", DescribeTransactionsRequest(transactional_ids=[]), 0)

    def ask(step: str, version: int = 2, **fields: Any) -> None:
        request = ListTransactionsRequest(**{"state_filters": [], "producer_id_filters": [], **fields})
        script.ask(f"transactions/list: {step}", request, version)

    for state in STATES:
        ask(f"state {state}", state_filters=[state], transactional_id_pattern="looked.*")
    ask("state in small letters", state_filters=["ongoing"], transactional_id_pattern="looked.*")
    ask("by producer", producer_id_filters=[who.producer_id])
    ask("by a producer that is none", producer_id_filters=[1])
    for duration in (-1, 0, HOUR_MS):
        ask(f"duration {duration}", duration_filter=duration, transactional_id_pattern="looked.*")
    for pattern in ("looked-at", "looked", "^looked-at$", "", "[", "(?i)LOOKED-AT", "lo+ked.*|x"):
        ask(f"pattern {pattern!r}", transactional_id_pattern=pattern, state_filters=["Ongoing"])
    for version in range(3):
        ask(f"version {version}", version, state_filters=["Ongoing"])


SECTIONS = (producers, joining, ending, writing, offsets, marking, looking)
