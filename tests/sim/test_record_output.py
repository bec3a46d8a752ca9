"""`consume --group` and `kafka-console-consumer` behind a reader that is slow, pauses or closes.

Signals, rebalances and outages occur meanwhile. Each run continues where the group has committed. Its output and its
commits are compared with the log.
"""

from __future__ import annotations

import asyncio
import io
import select
import sys
from argparse import Namespace
from collections import Counter
from random import Random

import pytest

from blumfeld.cli.kafka_tools import console_consumer
from blumfeld.cli.records import group_member
from blumfeld.cli.records.record_output import RecordPrinter
from blumfeld.cli.records.record_reading import print_in_group
from blumfeld.cli.records.record_selection import RecordSelector
from blumfeld.cli.records.record_writer import RecordWriter
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY, RANGE
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.errors import NoBroker
from blumfeld.client.groups import Groups
from blumfeld.client.producing import Message, Producer
from blumfeld.testing.simulation import World, simulated
from tests.sim.readers.model import TOPIC
from tests.sim.readers.pipe import KINDS, Pipe
from tests.sim.readers.readers import consume_options
from tests.sim.universe.memberships import ConsumerMembership

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX pipes")

GROUP = "printer"
LETTERS = "ab"
"""The first byte of the records of each partition."""
CONFIG = {"message.max.bytes": "2000000", "offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
FAST, SLOW = (1 << 16, 0.01), (4096, 0.2)
"""The bytes that a reader takes at a time, and its interval in seconds."""
NEVER_CUT = 1 << 16 if sys.platform == "linux" else 512
"""The size of the longest line that a stop always finishes."""
TOOLS = ["consume", pytest.param("kafka-console-consumer", marks=pytest.mark.slow)]
TIMEOUT_S = 10
REPEATS = "may receive the last printed records again"


class Model:
    """A topic of two partitions, and the offsets up to which its records have been written."""

    def __init__(self, world: World, monkeypatch, tool: str, kind: str = "pipe") -> None:
        self.world, self.monkeypatch, self.tool, self.kind = world, monkeypatch, tool, kind
        self.random = Random(world.universe.seed)
        self.client = ClusterClient(world.universe.host("writer").env(), world.bootstrap_servers)
        self.logs: list[list[bytes]] = [[] for _ in LETTERS]
        monkeypatch.setattr("blumfeld.cli.records.record_selection.is_registry_disabled", lambda: True)

    @property
    def values(self) -> list[bytes]:
        return [value for log in self.logs for value in log]

    async def produce(self, sizes: list[int]) -> None:
        """Append records with these sizes, and enough short ones to fill the pipe twice."""
        sizes = [*sizes, *(self.random.choice([1, 30, 300, 1000]) for _ in range(400))]
        self.random.shuffle(sizes)
        messages = []
        for size in sizes:
            index = self.random.randrange(len(LETTERS))
            value = f"{LETTERS[index]}{len(self.logs[index])}".ljust(size, ".")[:size].encode()
            self.logs[index].append(value)
            messages.append(Message(value, partition=index))
        await Producer(self.client).send(TOPIC, messages, now_ms=1)

    async def committed(self) -> list[int]:
        offsets = await Groups(self.client).committed(GROUP)
        return [offsets.get((TOPIC, index), 0) for index in range(len(LETTERS))]

    async def start(self, **options) -> Run:
        return Run(self, await self.committed(), options)


async def new_model(world: World, monkeypatch, tool: str, kind: str = "pipe") -> Model:
    model = Model(world, monkeypatch, tool, kind)
    await model.client.create_topic(TOPIC, len(LETTERS), 1, {"retention.ms": "-1"})
    return model


class Run:
    """One run of the command, on a host of its own."""

    def __init__(self, model: Model, start: list[int], options: dict) -> None:
        self.model, self.start, self._options = model, start, options
        self.error: NoBroker | None = None
        self.pipe = Pipe(model.monkeypatch, model.kind)
        model.monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(self.pipe, "utf-8"))
        self.writer = RecordWriter()
        self._host = model.world.universe.host(f"reader-{len(model.world.universe.hosts)}")
        self._running = self._host.run(self._main())
        self._reader: asyncio.Task | None = None

    async def _main(self) -> None:
        cluster = ClusterClient(self._host.env(), self.model.world.bootstrap_servers, timeout_s=TIMEOUT_S)
        try:
            if self.model.tool == "consume":
                options = consume_options(group=GROUP, from_start=True, **self._options)
                printer = RecordPrinter(options, RecordSelector(cluster, options), self.writer)
                await print_in_group(cluster, options, GROUP, printer)
            else:
                unset = dict.fromkeys(("isolation_level", "partition", "offset"))
                given = {"from_beginning": True, "max_messages": -1, "timeout_ms": -1, "client_properties": {}}
                options = Namespace(topic=TOPIC, group=GROUP, **unset | given)
                await console_consumer._print(cluster, options, console_consumer._FORMATTER_DEFAULTS, self.writer)
        except (asyncio.CancelledError, BrokenPipeError):
            pass
        except NoBroker as error:
            self.error = error

    @property
    def lines(self) -> list[bytes]:
        return bytes(self.pipe.accepted).split(b"\n")[:-1]

    def read(self, speed: tuple[int, float] | None) -> None:
        """Let the reader take the output at this speed, or pause it."""
        if self._reader is not None:
            self._reader.cancel()
        self._reader = speed and asyncio.ensure_future(self.pipe.drain(*speed))

    async def reach(self, size: int) -> None:
        """Return during the write with which the output reaches `size` bytes."""
        reached = asyncio.Event()
        self.pipe.after_write = lambda: len(self.pipe.accepted) >= size and reached.set()
        await reached.wait()

    async def pause_inside_long_record(self) -> None:
        self.read(FAST)
        while len(self.position()[1]) <= 70_000:  # inside none of the shorter records
            await self.reach(len(self.pipe.accepted) + 1)
        self.read(None)
        await asyncio.sleep(1)

    async def stop(self) -> None:
        assert not self._running.task.done(), "the command has ended by itself"
        self._running.task.cancel()
        await self.end()

    async def end(self) -> None:
        async with asyncio.timeout(4.9):  # SIGALRM follows SIGTERM after five seconds
            await self._running
        self.read(None)

    def position(self) -> tuple[list[int], bytes]:
        """Check that the output continues each log. Return the offsets after it, and any part of a record."""
        *lines, rest = bytes(self.pipe.accepted).split(b"\n")
        offsets = list(self.start)
        for line in lines:
            index = LETTERS.index(chr(line[0]))
            assert line == self.model.logs[index][offsets[index]], "a record is repeated, missing or damaged"
            offsets[index] += 1
        return offsets, rest

    async def check_commits_follow_the_output(self) -> None:
        committed, (written, _) = await self.model.committed(), self.position()
        assert all(offset <= end for offset, end in zip(committed, written, strict=True))
        assert self.model.tool != "consume" or sum(written) - sum(committed) <= 500

    async def check_stop(self, *, is_read: bool) -> bool:
        """Check the state after a signal, and return whether a record was cut."""
        written, rest = self.position()
        assert await self.model.committed() == written
        assert self.writer.is_cut == bool(rest)
        if rest:
            index = LETTERS.index(chr(rest[0]))
            record = self.model.logs[index][written[index]]
            assert record.startswith(rest)
            assert len(record) >= NEVER_CUT, "the pipe can take the rest of a short record"
            assert not is_read, "the reader would have taken the rest"
        self.pipe.close()
        return bool(rest)


async def signal_at_any_moment(model: Model) -> None:
    await model.produce([4095, 4096, 70_000, 1 << 20])
    run = await model.start()
    run.read(FAST)
    if model.random.random() < 0.3:
        await asyncio.sleep(model.random.uniform(0, 0.1))  # during the start
    else:
        await run.reach(model.random.randrange(1 << 20))
    await run.stop()
    await run.check_stop(is_read=True)


async def signal_at_a_full_pipe(model: Model) -> None:
    await model.produce([])
    run = await model.start()
    run.read(SLOW)
    await run.reach(model.random.randrange(100_000))
    run.read(None)
    await asyncio.sleep(1)
    await run.stop()
    await run.check_stop(is_read=False)


async def signal_inside_a_long_record(model: Model, *, resumes: bool) -> None:
    await model.produce([300_000])
    run = await model.start()
    await run.pause_inside_long_record()
    if resumes:
        asyncio.get_running_loop().call_later(2.5, run.read, FAST)
    await run.stop()
    assert await run.check_stop(is_read=resumes) != resumes


async def signal_at_a_record_that_fits_the_pipe(model: Model) -> None:
    await model.produce([model.random.randint(10_000, 60_000) for _ in range(8)])
    run = await model.start()
    run.read(SLOW)
    while not run.position()[1] and max(map(len, run.lines), default=0) < 10_000:
        await asyncio.sleep(0.2)
    run.read(None)
    await asyncio.sleep(1)
    await run.stop()
    await run.check_stop(is_read=False)


async def signal_to_the_whole_pipeline(model: Model) -> None:
    """The reader finishes its current record and exits. It has not seen the records in the pipe."""
    await model.produce([])
    run = await model.start()
    await asyncio.sleep(1)
    before = await model.committed()
    asyncio.get_running_loop().call_later(model.random.uniform(0, 1.9), run.pipe.close_reader)
    await run.stop()
    sees_unread_records = (model.tool, sys.platform) == ("consume", "linux") and model.kind != "socket"
    assert not sees_unread_records or await model.committed() == before
    run.pipe.close()


async def closed_pipe(model: Model, *, with_signal: bool) -> None:
    await model.produce([])
    run = await model.start()
    await asyncio.sleep(1)
    before = await model.committed()
    run.pipe.close_reader()
    await (run.stop() if with_signal else run.end())
    assert not run.writer.is_cut
    assert model.tool != "consume" or await model.committed() == before
    run.pipe.close()


async def read_to_the_end(model: Model) -> None:
    await model.produce([1] * 1200 + [1000] * 100)
    run = await model.start()
    while run.position()[0] != [len(log) for log in model.logs]:
        run.read(model.random.choice([FAST, SLOW]))
        await asyncio.sleep(0.01)
        run.read(None)
        await asyncio.sleep(0.2)
        await run.check_commits_follow_the_output()
    await run.stop()
    await run.check_stop(is_read=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tool", "kind"),
    [
        ("consume", "pipe"),
        *(pytest.param("consume", kind, marks=pytest.mark.slow) for kind in KINDS[1:]),
        pytest.param("kafka-console-consumer", "pipe", marks=pytest.mark.slow),
    ],
)
@simulated(brokers=1, config=CONFIG, seeds=2)
async def test_each_record_is_written_once_and_whole(world: World, monkeypatch, tool: str, kind: str) -> None:
    model = await new_model(world, monkeypatch, tool, kind)
    await read_to_the_end(model)
    await signal_at_a_record_that_fits_the_pipe(model)
    steps = [
        (signal_at_any_moment, {}),
        (signal_at_a_full_pipe, {}),
        (signal_inside_a_long_record, {"resumes": True}),
        (signal_inside_a_long_record, {"resumes": False}),
        (signal_to_the_whole_pipeline, {}),
        (closed_pipe, {"with_signal": True}),
        (closed_pipe, {"with_signal": False}),
    ]
    for step, options in model.random.sample(steps, len(steps)):
        world.log(f"{step.__name__} {options}")
        await step(model, **options)
    await read_to_the_end(model)


@pytest.mark.slow
@pytest.mark.parametrize("size", [100, 300_000])
@simulated(brokers=1, config=CONFIG)
async def test_a_stop_warns_in_time_if_the_coordinator_hangs(world: World, monkeypatch, capsys, size: int) -> None:
    model = Model(world, monkeypatch, "consume")
    await model.client.create_topic(TOPIC, 1, 1, {"retention.ms": "-1"})
    values = [b"a", *[b"a" * size] * (300_000 // size)]
    await Producer(model.client).send(TOPIC, [Message(value) for value in values], now_ms=1)
    run = await model.start()
    await asyncio.sleep(5)
    world.brokers[1].host.pause()
    await run.stop()
    assert run.writer.is_cut == (size > select.PIPE_BUF)
    assert REPEATS in capsys.readouterr().err
    run.pipe.close()


class Colleague:
    """Another member of the group, which commits what it receives."""

    def __init__(self, model: Model, protocol: str = "eager", rebalance_timeout_ms: int = 300_000) -> None:
        self.values: list[bytes] = []
        if protocol == "consumer":
            membership = ConsumerMembership(model.client, GROUP, TOPIC, rebalance_timeout_ms=rebalance_timeout_ms)
        else:
            assignors = [RANGE if protocol == "eager" else COOPERATIVE_STICKY]
            membership = ClassicMembership(
                model.client, GROUP, [TOPIC], assignors=assignors, rebalance_timeout_ms=rebalance_timeout_ms
            )
        self.consumer = GroupConsumer(model.client, GROUP, [TOPIC], membership=membership, reset=EARLIEST)

    async def read(self, duration_s: float) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + duration_s
        while loop.time() < deadline:
            if records := await self.consumer.poll(timeout_s=deadline - loop.time()):
                self.values += [record.value for record in records]
                await self.consumer.commit()


async def blocked_run(world: World, monkeypatch, tool: str, sizes: list[int], kind: str = "pipe", **options) -> Run:
    """Start a member whose reader takes nothing, and return when its output is full."""
    model = await new_model(world, monkeypatch, tool, kind)
    await model.produce(sizes)
    run = await model.start(**options)
    await asyncio.sleep(1)
    assert 0 < len(run.lines) < len(model.values)
    return run


async def stuck_run(world: World, monkeypatch, tool: str) -> Run:
    """Start a member whose reader pauses inside a record that is larger than the pipe."""
    model = await new_model(world, monkeypatch, tool)
    await model.produce([300_000])
    run = await model.start()
    await run.pause_inside_long_record()
    return run


@pytest.mark.slow
@pytest.mark.parametrize("tool", TOOLS)
@simulated(brokers=1, config=CONFIG)
async def test_a_blocked_member_keeps_its_partitions_while_nobody_joins(world: World, monkeypatch, capsys, tool):
    run = await blocked_run(world, monkeypatch, tool, [])
    await asyncio.sleep(320)
    run.read(FAST)
    await asyncio.sleep(1)
    await run.stop()
    await run.check_stop(is_read=True)
    assert len(run.lines) == len(run.model.values)
    assert "Warning" not in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tool", "kind", "protocol"),
    [
        *(("consume", kind, "eager") for kind in KINDS),
        ("consume", "pipe", "cooperative"),
        ("consume", "pipe", "consumer"),
        ("kafka-console-consumer", "pipe", "eager"),
    ],
)
@simulated(brokers=1, config=CONFIG)
async def test_a_blocked_member_gives_way_and_no_record_is_repeated(
    world: World, monkeypatch, capsys, tool, kind, protocol
):
    long_records = [NEVER_CUT // 6] * 60 + [NEVER_CUT - 1] * 3
    run = await blocked_run(world, monkeypatch, tool, long_records, kind)
    colleague = Colleague(run.model, protocol)
    async with colleague.consumer:
        await colleague.read(15)
        assert len(colleague.consumer.owned) == 1
        await run.model.produce(long_records)
        run.read(SLOW)
        await colleague.read(2)
    await asyncio.sleep(5)  # the member gives way again, because its colleague has left
    run.read(FAST)
    await asyncio.sleep(5)
    await run.stop()
    assert colleague.values
    assert Counter(run.lines + colleague.values) == Counter(run.model.values)
    assert "Warning" not in capsys.readouterr().err
    run.pipe.close()


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"follow": False}, {"count": 400}])
@simulated(brokers=1, config=CONFIG)
async def test_a_member_that_gave_way_still_reads_to_its_end(world: World, monkeypatch, options):
    run = await blocked_run(world, monkeypatch, "consume", [], **options)
    async with GroupConsumer(run.model.client, GROUP, ["other"]) as other:
        await other.poll(timeout_s=5)
        assert await run.model.committed() == run.position()[0]
        run.read(FAST)
        await run.end()
    assert len(run.lines) == 400
    await run.check_stop(is_read=True)


@pytest.mark.slow
@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.parametrize("ending", ["reader", "signal"])
@simulated(brokers=1, config=CONFIG)
async def test_a_rebalance_waits_for_the_rest_of_a_record(world: World, monkeypatch, capsys, tool, ending):
    run = await stuck_run(world, monkeypatch, tool)
    colleague = Colleague(run.model)
    async with colleague.consumer:
        await colleague.read(30)
        assert not colleague.consumer.owned
        if ending == "reader":
            run.read(FAST)
            await colleague.read(10)
        await run.stop()
        await colleague.read(10)
    assert run.writer.is_cut == (ending == "signal")
    assert Counter(run.lines + colleague.values) == Counter(run.model.values)
    assert "Warning" not in capsys.readouterr().err
    run.pipe.close()


@pytest.mark.slow
@pytest.mark.parametrize("tool", TOOLS)
@pytest.mark.parametrize(
    ("protocol", "timeout_ms", "shares_pipe"),
    [("eager", 300_000, False), ("cooperative", 2**31 - 1, True), ("consumer", 300_000, False)],
)
@simulated(brokers=1, config=CONFIG)
async def test_a_member_that_is_stuck_inside_a_record_is_removed_and_warns(
    world: World, monkeypatch, capsys, tool, protocol, timeout_ms, shares_pipe
):
    monkeypatch.setattr(group_member, "_shares_output_with_errors", lambda: shares_pipe)
    run = await stuck_run(world, monkeypatch, tool)
    colleague = Colleague(run.model, protocol, timeout_ms)
    async with colleague.consumer:
        await colleague.read(295)
        assert (colleague.values, capsys.readouterr().err) == ([], "")
        await colleague.read(25)
        assert len(colleague.consumer.owned) == 2
        warnings_while_stuck = capsys.readouterr().err.count(REPEATS)
        run.read(FAST)
        await colleague.read(15)
        assert len(colleague.consumer.owned) == 1
        await run.stop()
    assert (warnings_while_stuck, capsys.readouterr().err.count(REPEATS)) == ((0, 1) if shares_pipe else (1, 0))
    assert set(run.lines + colleague.values) == set(run.model.values)
    run.pipe.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tool", "options"), [("consume", {}), ("consume", {"count": 5000}), ("kafka-console-consumer", {})]
)
@simulated(brokers=1, config=CONFIG)
async def test_a_following_member_waits_if_a_commit_falls_into_an_outage(world: World, monkeypatch, tool, options):
    run = await blocked_run(world, monkeypatch, tool, [1] * 200, **options)
    world.brokers[1].kill()
    run.read(SLOW)
    await asyncio.sleep(3 * TIMEOUT_S)
    world.brokers[1].start()
    run.read(FAST)
    await asyncio.sleep(10)
    assert len(run.lines) == len(run.model.values)
    await run.stop()
    await run.check_stop(is_read=True)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["kill", "pause"])
@simulated(brokers=1, config=CONFIG)
async def test_a_signal_ends_a_commit_that_waits(world: World, monkeypatch, capsys, event):
    run = await blocked_run(world, monkeypatch, "consume", [])
    getattr(world.brokers[1].host, event)()
    run.read(FAST)
    await asyncio.sleep(3 * TIMEOUT_S)
    await run.stop()
    assert capsys.readouterr().err.count(REPEATS) == 1
    run.pipe.close()


@pytest.mark.parametrize("options", [{"follow": False}, {"count": 400}])
@simulated(brokers=1, config=CONFIG)
async def test_a_read_with_an_end_fails_if_its_commit_falls_into_an_outage(world: World, monkeypatch, options):
    run = await blocked_run(world, monkeypatch, "consume", [], **options)
    world.brokers[1].kill()
    run.read(FAST)
    await asyncio.sleep(3 * TIMEOUT_S)
    await run.end()
    assert isinstance(run.error, NoBroker)
    run.pipe.close()
