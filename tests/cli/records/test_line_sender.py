"""Tests where `blumfeld produce` sends its lines, and its warning about a missing key separator."""

from __future__ import annotations

from contextlib import suppress
from types import SimpleNamespace

import pytest

from blumfeld.cli.records import line_sender
from blumfeld.cli.records.line_sender import LineSender, Stopped, send_all
from blumfeld.cli.records.produce_options import ProduceOptions
from blumfeld.cli.records.record_conversion import create_converter
from blumfeld.client.errors import ClientError, Closed, RequestFailed
from blumfeld.client.producer.partitioner import partition_for
from blumfeld.client.producing import Message, Producer, RandomStartProducer
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode


class Metadata:
    """A cluster client for one topic whose partitions have these leaders."""

    def __init__(self, *leaders: int) -> None:
        self.leaders = list(leaders)
        self.env = SimpleNamespace(entropy=SeededEntropy(1), clock=SimpleNamespace(monotonic=float))

    async def topic(self, name, **_):
        partitions = [SimpleNamespace(partition_index=i, leader_id=leader) for i, leader in enumerate(self.leaders)]
        return SimpleNamespace(name=name, topic_id=b"id", partitions=partitions[::-1])


async def next_partition(producer, message=None):
    (partition,) = await producer.partitions_for("t", [message or Message(b"v")])
    return partition


@pytest.mark.parametrize(
    ("leaders", "expected"), [((1, 1, 1), {0, 1, 2}), ((-1, 0, -1, 2), {1, 3}), ((-1, -1), {0, 1}), ((1,), {0})]
)
async def test_records_without_a_key_start_at_any_partition_with_a_leader(leaders, expected):
    cluster = Metadata(*leaders)
    assert {await next_partition(RandomStartProducer(cluster)) for _ in range(50)} == expected
    assert await next_partition(Producer(cluster)) == 1 % len(leaders)


async def test_later_batches_rotate_through_the_partitions_that_have_a_leader_now():
    cluster = Metadata(-1, 1, -1, -1)
    producer = RandomStartProducer(cluster)
    assert await next_partition(producer) == 1
    cluster.leaders = [1, 1, -1, 1]
    assert [await next_partition(producer) for _ in range(4)] == [3, 0, 1, 3]


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("partitions", "requests"), [(30, 10 * 30), (300, 2 * 300)])
async def test_lines_for_many_partitions_are_sent_in_larger_batches(partitions, requests):
    producer, sent = RandomStartProducer(Metadata(*[1] * partitions)), []

    async def append(topic, partition, messages, **_):
        sent.append([int(message.value) for message in messages])

    async def one_read():
        yield [b"%d" % number for number in range(5000)]

    def to_message(line):
        return Message(line, partition=int(line) % partitions)

    producer.append = append
    sender = LineSender(producer, "t", -1, Codec.NONE, int, pytest.fail)
    await send_all(one_read(), to_message, sender, SimpleNamespace(is_pending=False), None)
    assert (len(sent), sender.sent) == (requests, 5000)
    assert [number for batch in sent for number in batch if number % partitions == 7] == [*range(7, 5000, partitions)]


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("stops", [False, True])
@pytest.mark.parametrize("partitions", [40, 100, 300])
async def test_merged_batches_report_the_same_lines_and_write_no_fewer(monkeypatch, partitions, stops):
    async def produce():
        producer, written, reported = RandomStartProducer(Metadata(*[1] * partitions)), [], []

        async def append(topic, partition, messages, **_):
            numbers = [int(message.value) for message in messages]
            if {790, 899, 1110, 1710, 2900}.intersection(numbers):
                raise RequestFailed(ErrorCode.INVALID_RECORD, "producing")
            written.extend(numbers)

        async def one_read():
            yield [b"%d" % number for number in range(1, 3201)]

        def on_failure(number, _):
            reported.append(number)
            if stops:
                raise Stopped(number)

        def to_message(line):
            return Message(line, partition=int(line) % partitions)

        producer.append = append
        sender = LineSender(producer, "t", -1, Codec.NONE, int, on_failure)
        with suppress(Stopped):
            await send_all(one_read(), to_message, sender, SimpleNamespace(is_pending=False), None)
        assert sorted(written, key=lambda n: n % partitions) == sorted(set(written), key=lambda n: (n % partitions, n))
        if stops:
            later = [number for number in written if number > reported[0]]
            assert sender.count_sent_after(reported[0]) == len(later)
            assert reported[0] % partitions not in {number % partitions for number in later}
        return reported, set(written)

    reported, written = await produce()
    monkeypatch.setattr(line_sender, "RECORDS_PER_PARTITION", 1)
    reported_singly, written_singly = await produce()
    assert (reported, written_singly - written) == (reported_singly, set())


async def test_a_key_or_a_partition_applies_even_without_a_leader():
    producer, keys = RandomStartProducer(Metadata(1, -1, -1)), [b"%d" % n for n in range(9)]
    assert [await next_partition(producer, Message(b"v", key)) for key in keys] == [partition_for(k, 3) for k in keys]
    assert await next_partition(producer, Message(b"v", partition=2)) == 2


class Recording(RandomStartProducer):
    """A producer that keeps the values of each batch."""

    def __init__(self) -> None:
        super().__init__(Metadata(1, 1))
        self.batches = []

    async def append(self, topic, partition, messages, **_):
        self.batches.append([message.value for message in messages])
        return 0


async def send(sender, chunks):
    await send_all(
        chunks, lambda line: Message(line) if line else None, sender, SimpleNamespace(is_pending=False), None
    )


@pytest.mark.parametrize(
    ("acks", "sizes"),
    [(-1, [1]), (-1, [999]), (-1, [500, 500]), (-1, [501, 501, 499]), (0, [500, 1]), (0, [500, 500, 500, 1])],
)
async def test_the_lines_of_one_read_are_divided_evenly_unless_acks_is_0(acks, sizes):
    producer, lines = Recording(), [b"%d" % n for n in range(sum(sizes))]

    async def chunks():
        yield lines

    await send(LineSender(producer, "t", acks, Codec.NONE, int, pytest.fail), chunks())
    assert [len(batch) for batch in producer.batches] == sizes
    assert [line for batch in producer.batches for line in batch] == lines


@pytest.mark.parametrize(
    ("acks", "error", "text"), [(0, ClientError, "(?s)t-.: lost.*max.message"), (1, Closed, "lost")]
)
async def test_a_lost_connection_can_be_a_rejected_batch_only_without_acks(acks, error, text):
    class Disconnected(Recording):
        async def append(self, *_, **__):
            raise Closed("lost")

    with pytest.raises(error, match=text):
        await LineSender(Disconnected(), "t", acks, Codec.NONE, int, pytest.fail).send([(1, Message(b"v"))])


async def test_an_error_between_two_reads_leaves_the_next_line_unsent():
    async def chunks():
        yield [b"sent", b""]
        raise ClientError("gone")

    sender = LineSender(Recording(), "t", -1, Codec.NONE, int, pytest.fail)
    with pytest.raises(ClientError):
        await send(sender, chunks())
    assert (sender.sent, sender.first_unsent) == (1, 3)


@pytest.mark.parametrize(
    ("given", "lines", "warning"),
    [
        ({}, [b"a:1", b"lamp=on", b"fan=off"], "the line 'lamp=on' has no ':'. Such lines are sent without a key."),
        ({"quiet": True}, [b""], "the line '' has no ':'."),
        ({"values": ("x",), "key_separator": b"\t"}, [b"x" * 999], f"the value '{'x' * 60}' has no '\\t'."),
        ({}, [b"a:1", b":", b"a:"], None),
        ({"key": "default"}, [b"lamp=on"], None),
        ({"key_separator": None}, [b"lamp=on"], None),
    ],
)
async def test_lines_without_the_key_separator_cause_one_warning(capsys, given, lines, warning):
    options = dict.fromkeys(ProduceOptions._fields) | {"headers": (), "key_separator": b":"} | given
    convert = await create_converter(None, ProduceOptions(**options), None)
    messages = [convert(line) for line in lines]
    printed = capsys.readouterr().err.splitlines()
    assert len(printed) == (warning is not None)
    if warning is not None:
        assert printed[0].startswith(f"Warning: {warning}")
        assert messages[-1] == Message(lines[-1])
