"""Readers while a topic is extended, replaced, purged, truncated or restored, and while brokers are behind."""

from __future__ import annotations

import asyncio
from argparse import Namespace
from contextlib import aclosing
from copy import deepcopy
from itertools import product
from random import Random

import pytest

from blumfeld.cli.kafka_tools import console_consumer
from blumfeld.cli.records.record_writer import RecordWriter
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.consumer.cursor import Cursor
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.position import LogChanged
from blumfeld.client.consumer.reader import Reader
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.testing.simulation import World, simulated
from tests.sim.readers.lagging import Brokers, ModelConsume
from tests.sim.readers.model import TOPIC, Notice, Read, Topic, check
from tests.sim.readers.readers import Consume, LiveTail

EVENTS = ["add_partition", "replace", "purge", "restore"]
ONE_OFFSETS_PARTITION = {"offsets.topic.num.partitions": "1"}
READERS = {
    "consume": lambda world, monkeypatch: Consume(world, monkeypatch),
    "group": lambda world, monkeypatch: Consume(world, monkeypatch, group="kitchen"),
    "live tail": lambda world, monkeypatch: LiveTail(world),
}


async def new_topic(world: World, partitions: int = 1) -> Topic:
    topic = Topic(world, Random(world.universe.seed))
    await topic.create(partitions)
    return topic


@pytest.mark.slow
@pytest.mark.parametrize("kind", READERS)
@simulated(brokers=1)
async def test_a_reader_yields_the_model_except_for_reported_gaps(world: World, monkeypatch, kind: str) -> None:
    topic, random = await new_topic(world), Random(world.universe.seed)
    reader = READERS[kind](world, monkeypatch)
    await reader.catch_up()
    await topic.save()

    async def change(*events: str, snapshot: int | None = None) -> None:
        old, restores = deepcopy(topic.state), topic.restores
        await reader.pause()
        for event in events:
            await (topic.restore(snapshot) if event == "restore" else getattr(topic, event)())
        await reader.catch_up()
        world.log(f"{events} changed {old} to {topic.state}: {reader.output}")
        check(old, topic.state, reader.output, was_restored=topic.restores > restores, is_group=kind == "group")
        reader.output.clear()

    await change("write")
    for event in random.sample(EVENTS, len(EVENTS)):  # each event alone, so that every seed checks every rule
        await topic.save()
        await change("write")
        await change(event, "write", "write", snapshot=len(topic.saved) - 1)
    for _ in range(6):
        await change(*random.choices([*EVENTS, "restore", "write", "write"], k=random.randint(1, 4)))
        await topic.save()
    await reader.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["consume", "group"])
@simulated(brokers=1)
async def test_a_running_reader_misses_no_record_that_remains(world: World, monkeypatch, kind: str) -> None:
    topic, random = await new_topic(world), Random(world.universe.seed)
    reader = READERS[kind](world, monkeypatch)
    await reader.catch_up()
    await topic.save()
    for _ in range(3):
        for event in random.choices([*EVENTS, "write"], k=5):
            await getattr(topic, event)()
            await asyncio.sleep(random.choice([0, 0.01, 0.1, 1]))
        await topic.write()
        await reader.catch_up()
        seen = {entry.value for entry in reader.output if isinstance(entry, Read)}
        assert {value for log in topic.state.logs for value in log.values[log.start :]} <= seen
        await topic.save()
    await reader.close()


@pytest.mark.parametrize("kind", READERS)
@simulated(brokers=1)
async def test_a_second_restore_hides_no_record(world: World, monkeypatch, kind: str) -> None:
    topic = await new_topic(world)
    await topic.write()
    shared = len(topic.state.logs[0].values)
    await topic.save()
    for _ in range(5):
        await topic.write()
    await topic.save()
    await topic.restore(0)
    reader = READERS[kind](world, monkeypatch)
    await reader.catch_up()
    await topic.write()
    await reader.catch_up()
    await reader.pause()
    reader.output.clear()
    await topic.restore(1)
    await reader.catch_up()
    expected = [Read(0, offset, value) for offset, value in enumerate(topic.state.logs[0].values)]
    assert reader.output == [Notice(0, shared), *expected[shared:]]
    await reader.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", READERS)
@simulated(config={"min.insync.replicas": "2"})
async def test_a_leader_change_is_no_jump(world: World, monkeypatch, kind: str) -> None:
    topic = await new_topic(world)
    reader = READERS[kind](world, monkeypatch)
    await reader.catch_up()
    for writes in (True, False, True):  # an epoch without records is missing from the next leader's log
        await change_leader(world, topic)
        if writes:
            await topic.write()
        await reader.catch_up()
    await reader.catch_up()
    assert reader.output == [Read(0, offset, value) for offset, value in enumerate(topic.state.logs[0].values)]
    await reader.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", READERS)
@simulated(config={"min.insync.replicas": "1", "unclean.leader.election.enable": "true"})
async def test_a_reader_continues_where_an_unclean_election_cut_the_log(world: World, monkeypatch, kind: str) -> None:
    """Unlike a restore, this keeps the group and its committed offset."""
    topic = Topic(world, Random(world.universe.seed))
    await topic.create(1, replication_factor=2)
    leader, follower = (world.brokers[node] for node in (await topic.client.topic(TOPIC)).partitions[0].replica_nodes)
    reader = READERS[kind](world, monkeypatch)
    await reader.catch_up()
    await topic.write()
    replicated = deepcopy(topic.state)
    await follower.stop()
    await topic.write()
    await reader.catch_up()
    await reader.pause()
    reader.output.clear()
    leader.kill()
    await follower.start()
    topic.state, shared = replicated, len(replicated.logs[0].values)
    for _ in range(5):
        await topic.write()
    await reader.catch_up()
    expected = [Read(0, offset, value) for offset, value in enumerate(topic.state.logs[0].values)]
    assert reader.output == [Notice(0, shared), *expected[shared:]]
    await reader.close()


@pytest.mark.slow
@simulated(brokers=1)
async def test_a_rebalance_after_a_transaction_marker_is_no_jump(world: World, monkeypatch) -> None:
    """The member's position has passed the marker, but the rebalance comes before its next commit."""
    topic = await new_topic(world)
    reader = Consume(world, monkeypatch, group="kitchen")
    await reader.catch_up()
    producer = TransactionalProducer(topic.client, "till")
    for _ in range(8):
        await producer.begin()
        await producer.send(TOPIC, [Message(b"tea", partition=0)], now_ms=1)
        await topic.add_partition()
        await asyncio.sleep(Random(len(reader.output)).uniform(0, 3))
        await producer.end(committed=True)
        await reader.catch_up()
    assert reader.output == [Read(0, offset, "tea") for offset in range(0, 16, 2)]
    await reader.close()


@pytest.mark.slow
@pytest.mark.parametrize("request_type", [FetchRequest, ListOffsetsRequest])
@simulated(brokers=1)
async def test_only_the_metadata_decides_that_a_topic_is_missing(world: World, monkeypatch, request_type) -> None:
    """Apache Kafka gives this error to a fetch that waits during a deletion. A lagging leader can give it too."""
    topic = await new_topic(world)
    reader = Consume(world, monkeypatch)
    await reader.catch_up()
    await reader.pause()
    await topic.replace(partitions=1)
    await topic.write()
    send = ClusterClient.broker

    async def fail_once(cluster, node_id, request, **options):
        response = await send(cluster, node_id, request, **options)
        if isinstance(request, request_type):
            monkeypatch.setattr(ClusterClient, "broker", send)
            await asyncio.sleep(2)  # longer than the wait for a missing topic
            topics = response.responses if request_type is FetchRequest else response.topics
            topics[0].partitions[0].error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return response

    monkeypatch.setattr(ClusterClient, "broker", fail_once)
    await reader.catch_up()
    expected = [Read(0, offset, value) for offset, value in enumerate(topic.state.logs[0].values)]
    assert reader.output == [Notice(None), *expected]
    await reader.close()


async def change_leader(world: World, topic: Topic) -> None:
    leader = world.brokers[(await topic.client.topic(TOPIC)).partitions[0].leader_id]
    await leader.stop()
    await leader.start()


async def start_export(topic: Topic) -> Reader:
    await topic.write()
    consumer = Consumer(topic.client)
    starts, ends = [await consumer.offsets(TOPIC, None, time) for time in (EARLIEST, LATEST)]
    reader = Reader(topic.client, consumer, {TOPIC: starts}, stop_at={TOPIC: ends})
    await reader.check_positions()
    return reader


async def values_of(reader: Reader) -> list[str]:
    return [record.value.decode() async for records in reader.batches() for record in records]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("event", "error"),
    [("add_partition", None), ("replace", "was recreated"), ("purge", "OFFSET_OUT_OF_RANGE"), ("restore", "truncated")],
)
@simulated(brokers=1)
async def test_an_export_is_complete_or_fails(world: World, event: str, error: str | None) -> None:
    topic = await new_topic(world)
    await topic.write()
    await topic.save()  # the logs diverge after the export's position, but before its end
    export, expected = await start_export(topic), list(topic.state.logs[0].values)
    await getattr(topic, event)()
    for _ in range(8):
        await topic.write()
    if error is None:
        assert await values_of(export) == expected
    else:
        with pytest.raises((LogChanged, RequestFailed), match=error):
            await values_of(export)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["replace", "restore"])
@pytest.mark.parametrize("group", [None, "kitchen"])
@simulated(brokers=1)
async def test_an_export_starts_again_if_the_log_changes_after_its_end_was_read(
    world: World, monkeypatch, group: str | None, event: str
) -> None:
    topic = await new_topic(world)
    await topic.save()
    for _ in range(5):  # more records than the changed log will have
        await topic.write()
    offsets = Consumer.offsets

    async def change_afterwards(*arguments):
        monkeypatch.setattr(Consumer, "offsets", offsets)
        ends = await offsets(*arguments)
        await (topic.replace(partitions=1) if event == "replace" else topic.restore())
        await topic.write()
        return ends

    monkeypatch.setattr(Consumer, "offsets", change_afterwards)
    export = Consume(world, monkeypatch, group=group, follow=False, from_start=True)
    await export.catch_up()
    assert export.run.task.done()
    assert [entry.value for entry in export.output] == topic.state.logs[0].values


@pytest.mark.slow
@simulated(config={"min.insync.replicas": "2"})
async def test_an_export_survives_leader_changes(world: World) -> None:
    topic = await new_topic(world)
    await topic.write()
    await change_leader(world, topic)
    export = await start_export(topic)
    for _ in range(4):
        await change_leader(world, topic)
    assert await values_of(export) == topic.state.logs[0].values


@pytest.mark.slow
@pytest.mark.parametrize("event", ["replace", "restore"])
@simulated(brokers=1, config={"group.initial.rebalance.delay.ms": "3000"})
async def test_a_group_with_a_fixed_end_fails(world: World, monkeypatch, event: str) -> None:
    topic = await new_topic(world)
    await topic.save()
    await topic.write()
    reader = Consume(world, monkeypatch, group="kitchen", follow=False, from_start=True)
    await asyncio.sleep(1)  # the member knows the end offsets, and waits for its first assignment
    await reader.pause()
    await getattr(topic, event)()
    await topic.write()
    reader.host.resume()
    with pytest.raises(LogChanged):
        await reader.run


@pytest.mark.slow
@pytest.mark.parametrize("how", ["stop", "kill"])
@simulated(config={"group.initial.rebalance.delay.ms": "3000", **ONE_OFFSETS_PARTITION})
async def test_a_group_with_a_fixed_end_waits_for_a_leader(world: World, monkeypatch, how: str) -> None:
    topic = Topic(world, Random(world.universe.seed))
    await topic.create(3, replication_factor=1)
    await topic.write()
    await GroupConsumer(topic.client, "kitchen", [TOPIC]).commit({(TOPIC, index): 0 for index in range(3)})
    coordinator = await topic.client.coordinator("kitchen")
    reader = Consume(world, monkeypatch, group="kitchen", follow=False, from_start=True)
    await asyncio.sleep(1)  # the member knows the end offsets, and waits for its first assignment
    broker = next(broker for node_id, broker in world.brokers.items() if node_id != coordinator)
    await maybe_await(getattr(broker, how)())
    await asyncio.sleep(60)
    assert len({entry.partition for entry in reader.output}) == 2
    await broker.start()
    await reader.run
    logs = enumerate(topic.state.logs)
    assert sorted(reader.output) == [Read(index, *record) for index, log in logs for record in enumerate(log.values)]


@pytest.mark.slow
@pytest.mark.parametrize("delay_ms", [0, 980, 990, 995])
@pytest.mark.parametrize("from_start", [False, True])
def test_a_group_offset_beyond_the_end_leads_to_the_start_option(monkeypatch, from_start: bool, delay_ms: int) -> None:
    """With a delay, a poll can end after the member has its offset, and before a fetch has rejected it."""

    @simulated(
        brokers=1, limit_s=30, config={"group.initial.rebalance.delay.ms": str(delay_ms), **ONE_OFFSETS_PARTITION}
    )
    async def check_group(world: World) -> None:
        topic = await new_topic(world)
        await topic.write()
        values = topic.state.logs[0].values
        await GroupConsumer(topic.client, "kitchen", [TOPIC]).commit({(TOPIC, 0): len(values) + 1})
        reader = Consume(world, monkeypatch, group="kitchen", follow=False, from_start=from_start)
        await reader.run
        first = 0 if from_start else len(values)
        assert reader.output == [Notice(0, first), *(Read(0, *record) for record in list(enumerate(values))[first:])]
        assert await Groups(topic.client).committed("kitchen") == {(TOPIC, 0): len(values)}

    check_group()


@pytest.mark.slow
@pytest.mark.parametrize("keeps_epoch", [False, True])
@simulated(brokers=1)
async def test_a_truncation_is_certain_only_if_the_log_has_the_readers_epoch(world: World, keeps_epoch: bool) -> None:
    topic = await new_topic(world)
    await topic.write()
    await topic.save()
    if not keeps_epoch:
        await topic.restore()
    export = await start_export(topic)
    await topic.restore()
    with pytest.raises(LogChanged, match="was truncated" if keeps_epoch else "may have been truncated"):
        await values_of(export)


@pytest.mark.slow
@simulated(brokers=1)
async def test_selected_partitions_stay_selected_until_none_is_left(world: World, monkeypatch) -> None:
    topic = await new_topic(world)
    await topic.save()
    await topic.add_partition()
    reader = Consume(world, monkeypatch, partition=(1,))
    await reader.catch_up()
    await topic.add_partition()
    await topic.write()
    await reader.catch_up()
    assert [entry.value for entry in reader.output] == topic.state.logs[1].values
    await topic.restore()
    with pytest.raises(ValueError, match="has no partition 1"):
        await reader.run


@pytest.mark.slow
@simulated(brokers=1)
async def test_a_start_beyond_the_end_and_a_deleted_topic_remain_errors(world: World, monkeypatch) -> None:
    topic = await new_topic(world)
    with pytest.raises(RequestFailed, match="OFFSET_OUT_OF_RANGE"):
        await Consume(world, monkeypatch, offset=5, follow=True).run
    reader = Consume(world, monkeypatch)
    await reader.catch_up()
    await topic.client.delete_topic(TOPIC)
    with pytest.raises(RequestFailed, match="no such topic"):
        await reader.run


@pytest.mark.slow
@pytest.mark.parametrize("is_replaced_after_check", [False, True])
@simulated(brokers=1)
async def test_an_offset_is_never_committed_to_a_new_topic(world: World, monkeypatch, is_replaced_after_check) -> None:
    topic = await new_topic(world)
    await topic.write()
    async with GroupConsumer(topic.client, "kitchen", [TOPIC], reset=EARLIEST) as member:
        while not await member.poll():
            pass
        send = member._coordinator.send

        async def replace_and_send(request, **options):
            monkeypatch.undo()
            await topic.replace()
            return await send(request, **options)

        if is_replaced_after_check:
            monkeypatch.setattr(member._coordinator, "send", replace_and_send)
        else:
            await topic.replace()
        await member.commit()
        assert await Groups(topic.client).committed("kitchen") == {}


@pytest.mark.slow
@simulated(brokers=1)
async def test_a_cursor_starts_again_if_the_topic_changes_during_a_read(world: World, monkeypatch) -> None:
    topic = await new_topic(world)
    await topic.write()

    async def replace_and_fetch(*arguments):
        monkeypatch.undo()
        await topic.replace()
        await topic.write()
        return await Consumer.fetch_at(*arguments)

    monkeypatch.setattr(Consumer, "fetch_at", replace_and_fetch)
    records, is_complete = await Cursor(topic.client, TOPIC, 0, read_committed=False).read()
    assert ([record.value.decode() for record in records], is_complete) == (topic.state.logs[0].values, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("event", "options", "first"),
    [
        ("purge", {}, "end"),
        ("purge", {"from_beginning": True}, "start"),
        ("purge", {"partition": 0}, "end"),
        ("replace", {"from_beginning": True}, "old offset"),
        ("restore", {}, "end"),
        ("restore", {"from_beginning": True}, "start"),
        ("restore", {"partition": 0}, "divergence"),
        ("restart", {"from_beginning": True}, "start"),
    ],
)
@simulated(brokers=1)
async def test_the_console_consumer_continues_where_kafkas_does(world: World, monkeypatch, event, options, first):
    topic = await new_topic(world)
    unset = dict.fromkeys(("isolation_level", "group", "partition", "offset", "from_beginning"))
    parsed = Namespace(topic=TOPIC, client_properties={}, **unset | options)
    async with aclosing(console_consumer._batches(topic.client, parsed, RecordWriter(), lambda: 0)) as batches:
        records = (record async for batch in batches for record in batch)

        async def read_to_end() -> int:
            """Let the tool fetch, then write. Return the first offset that it prints."""
            reading = asyncio.ensure_future(anext(records))
            await asyncio.sleep(2)
            await topic.write()
            record = first_record = await reading
            while record.value.decode() != topic.state.logs[0].values[-1]:
                record = await anext(records)
            return first_record.offset

        await read_to_end()
        await topic.save()
        await read_to_end()
        before = deepcopy(topic.state.logs[0])
        if event == "restart":
            monkeypatch.setattr(console_consumer, "_cluster_id", lambda cluster: asyncio.sleep(0, "another"))
        await (topic.replace(partitions=1) if event in ("replace", "restart") else getattr(topic, event)())
        for _ in range(9):
            await topic.write()
        log = topic.state.logs[0]
        places = {
            "start": log.start,
            "end": len(log.values),
            "old offset": len(before.values),
            "divergence": before.saved_end,
        }
        assert await read_to_end() == places[first]


# Brokers that are behind. These tests use the model in `readers/lagging.py` instead of real brokers.

HARMLESS = ["elect", "add_partition"]
DESTRUCTIVE = ["cut", "restore", "start_from_copy", "replace", "remove_partition"]
CHANGES = [*HARMLESS, *DESTRUCTIVE, "purge", "lose_tail"]


def run_histories(history, *choices) -> None:
    """Run a history for each combination of the choices, each with another seed."""
    for seed, arguments in enumerate(product(*choices)):
        brokers = Brokers(seed)
        try:
            brokers.run(history(brokers, *arguments))
        except Exception as error:
            error.add_note(f"Seed {seed}, {arguments}")
            raise


def apply(brokers: Brokers, change: str) -> None:
    getattr(brokers, change)()
    if change != "lose_tail":  # a reader cannot notice that loss once the log has grown again
        brokers.write()


@pytest.mark.slow
@pytest.mark.parametrize("group", [None, "kitchen"])
def test_a_reader_follows_each_change_while_a_broker_lags(monkeypatch, group: str | None) -> None:
    """A follower that is behind or down delays only a lower leader epoch. A leader that is behind delays everything."""

    async def history(brokers: Brokers, change: str, lag: str) -> None:
        reader = ModelConsume(brokers, monkeypatch, group=group)
        await reader.expect_changes()
        before, follower = deepcopy(brokers.current), brokers.follower
        apply(brokers, change)
        brokers.informant = follower if lag == "leader" else brokers.successor
        brokers.behind = {brokers.current.leader if lag == "leader" else follower: before} if lag != "down" else {}
        brokers.down = {follower} if lag == "down" else set()
        if lag == "leader" or change == "start_from_copy":
            if change != "remove_partition":  # a leader's other partitions can still be read
                await reader.expect_nothing()
            brokers.recover()
        await reader.expect_changes()
        brokers.write()
        await reader.expect_changes()

    run_histories(history, CHANGES, ["follower", "down", "leader"])


@pytest.mark.slow
@pytest.mark.parametrize("group", [None, "kitchen"])
def test_stale_metadata_does_not_take_a_reader_back(monkeypatch, group: str | None) -> None:
    async def history(brokers: Brokers, change: str, informant: str) -> None:
        follower = brokers.follower
        brokers.fall_behind([follower] if informant == "follower" else [1, follower])
        apply(brokers, change)
        if informant != "follower" and brokers.current.leader == 1:
            apply(brokers, "elect")
        reader = ModelConsume(brokers, monkeypatch, group=group)
        await reader.expect_changes()
        brokers.inform_by(follower if informant == "follower" else 1)
        if informant == "isolated leader" and change != "replace":  # only another broker knows of a new topic
            brokers.down = {brokers.successor}
        await reader.expect_nothing()
        brokers.recover()
        brokers.write()
        await reader.expect_changes()

    run_histories(history, [*HARMLESS, "cut", "restore", "replace"], ["follower", "former leader", "isolated leader"])


@pytest.mark.slow
def test_a_leader_that_is_behind_does_not_describe_the_log(monkeypatch) -> None:
    """The broker leads in both states, so only the leader epoch or the topic ID shows that its answers are stale."""

    async def catching_up(brokers: Brokers, requests: int) -> None:
        reader = ModelConsume(brokers, monkeypatch)
        await reader.expect_changes()
        brokers.fall_behind([1])
        brokers.cut(leader=1)
        brokers.write()
        brokers.recover_after(requests)
        await reader.expect_changes()

    async def with_an_earlier_topic(brokers: Brokers) -> None:
        reader = ModelConsume(brokers, monkeypatch)
        await reader.expect_changes()
        brokers.replace()
        brokers.purge()
        brokers.fall_behind([brokers.successor])
        apply(brokers, "replace")
        brokers.informant = brokers.follower
        await reader.expect_nothing()
        brokers.recover()
        await reader.expect_changes()

    run_histories(catching_up, range(1, 9))
    run_histories(with_an_earlier_topic)


def test_stale_metadata_does_not_remove_a_selected_partition(monkeypatch) -> None:
    async def history(brokers: Brokers) -> None:
        brokers.fall_behind([3])
        apply(brokers, "add_partition")
        reader = ModelConsume(brokers, monkeypatch, partition=(2,))
        await reader.until(lambda: reader.output)
        reader.skip_to_end()
        brokers.inform_by(3)
        await reader.expect_nothing()

    run_histories(history)


def test_a_former_leader_does_not_reset_a_committed_offset(monkeypatch) -> None:
    async def history(brokers: Brokers) -> None:
        brokers.fall_behind([1])
        apply(brokers, "elect")
        brokers.committed = {index: len(log.records) for index, log in enumerate(brokers.current.logs)}
        brokers.informant = 1
        reader = ModelConsume(brokers, monkeypatch, group="kitchen")
        reader.skip_to_end()
        await reader.expect_nothing()
        brokers.recover()
        brokers.write()
        await reader.expect_changes()

    run_histories(history)


@pytest.mark.slow
def test_a_member_follows_a_change_during_a_rebalance(monkeypatch) -> None:
    """The committed offset has no leader epoch, so only the member's last position can show a truncation."""

    async def history(brokers: Brokers, change: str, uncommitted: int = 0) -> None:
        reader = ModelConsume(brokers, monkeypatch, group="kitchen")
        await reader.expect_changes()
        brokers.is_rebalancing = True
        await reader.until(lambda: not brokers.is_rebalancing)
        brokers.committed = {index: offset - uncommitted for index, offset in brokers.committed.items()}
        rewinds = [Notice(*place) for place in brokers.committed.items()] if uncommitted else []
        apply(brokers, change)
        await reader.expect_changes(after=rewinds)

    run_histories(history, [*HARMLESS, *DESTRUCTIVE, "purge"])
    run_histories(history, ["restore", "start_from_copy"], [1])


@pytest.mark.slow
@pytest.mark.parametrize("group", [None, "kitchen"])
def test_an_export_fails_only_if_its_log_has_changed(monkeypatch, group: str | None) -> None:
    async def start(brokers: Brokers) -> tuple[ModelConsume, list[Read]]:
        brokers.holds_fetches = True
        reader = ModelConsume(brokers, monkeypatch, group=group, follow=False)
        await reader.until(lambda: brokers.has_held_fetch)
        brokers.holds_fetches = False
        logs = enumerate(brokers.current.logs)
        return reader, [Read(index, at, value) for index, log in logs for at, (_, value) in enumerate(log.records)]

    async def with_change(brokers: Brokers, change: str) -> None:
        if change in ("restore", "start_from_copy"):  # a group then stands beyond the point where the logs diverge
            brokers.committed = {index: len(log.records) - 1 for index, log in enumerate(brokers.current.logs)}
        reader, expected = await start(brokers)
        apply(brokers, change)
        if change in HARMLESS:
            await reader.run
            assert set(expected) <= set(reader.output)
        else:
            with pytest.raises(LogChanged):
                await reader.run
            notices = [entry for entry in reader.output if isinstance(entry, Notice)]
            assert not notices or change == "remove_partition", "the export has announced that it continues"

    async def with_stale_metadata(brokers: Brokers, change: str) -> None:
        brokers.fall_behind([brokers.follower if change == "add_partition" else 1])
        apply(brokers, change)
        reader, expected = await start(brokers)
        brokers.inform_by(*brokers.behind)
        await asyncio.sleep(1)
        brokers.recover()
        await reader.run
        assert sorted(reader.output) == expected

    run_histories(with_change, HARMLESS + DESTRUCTIVE)
    run_histories(with_stale_metadata, [*HARMLESS, "cut", "replace"])
