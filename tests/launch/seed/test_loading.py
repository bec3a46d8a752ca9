"""Tests the size limit of a seed file, and the loading of its topics in batches."""

from __future__ import annotations

import asyncio
from itertools import groupby

import pytest

from blumfeld.client.errors import RequestFailed
from blumfeld.launch.seed import loading, seed_file
from blumfeld.launch.seed.seed_file import SeedError, apply_seed, read_seed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka

GOOD = {"records": ["one", "two"]}
BAD_SETTINGS = {
    "config": ({"config": {"retention.ms": "soon"}}, "creating topic c: INVALID_CONFIG"),
    "replicas": ({"replication_factor": 2}, "creating topic c: INVALID_REPLICATION_FACTOR"),
}
BAD_RECORDS = {
    "partition": ({"records": [{"value": "v", "partition": 5}]}, "topic c has no partition 5"),
    "key": ({"config": {"cleanup.policy": "compact"}, "records": ["v"]}, "producing to c-0: INVALID_RECORD"),
}


@pytest.fixture
def kafka():
    with simulated_kafka() as kafka:
        yield kafka


@pytest.fixture
def batches_at_once(monkeypatch):
    monkeypatch.setattr(loading, "SINGLE_TOPICS", 0)


def load(kafka, topics, *, refresh_timestamps=False, **options):
    seed = read_seed({"topics": topics, "refresh_timestamps": refresh_timestamps})
    return kafka.universe.run(apply_seed(kafka._cluster, seed, **options))


def record_counts(kafka):
    return {name: sum(kafka.offsets(name).values()) for name in kafka.topics()}


@pytest.mark.parametrize("has_size", [True, False], ids=["file", "pipe"])
def test_a_seed_may_be_as_large_as_the_limit(tmp_path, monkeypatch, has_size):
    (file := tmp_path / "seed.json").write_text(text := '{"topics": ["a"]}')
    monkeypatch.setattr(seed_file, "MAX_FILE_BYTES", len(text))
    if not has_size:
        monkeypatch.setattr(seed_file.os.path, "getsize", lambda path: 0)
    assert [topic.name for topic in read_seed(file).topics] == ["a"]
    file.write_text(f"{text} ")
    with pytest.raises(SeedError, match="the file is larger than"):
        read_seed(file)


def test_the_progress_names_what_each_request_is_for(kafka):
    kafka.topic("old")
    seed, steps = read_seed({"topics": {"old": {"records": ["a"]}, "new": {"records": ["a", "b"]}}}), []
    any_broker = kafka._cluster.any_broker

    def send(request):
        steps.append(f"{type(request).__name__}: {seed.progress.describe()}")
        return any_broker(request)

    kafka._cluster.any_broker = send
    assert kafka.universe.run(apply_seed(kafka._cluster, seed)) == ["new"]
    assert [step for step, _ in groupby(steps)][:4] == [
        "MetadataRequest: loading the seed (0 of 2 topics)",
        "CreateTopicsRequest: loading the seed's topic new (0 of 2 records)",
        "MetadataRequest: loading the seed's topic new (0 of 2 records)",
        "InitProducerIdRequest: loading the seed's topic new (2 of 2 records)",
    ]


@pytest.mark.usefixtures("batches_at_once")
def test_a_batch_shares_every_request_except_produce(kafka, monkeypatch):
    monkeypatch.setattr(loading, "BATCH_TOPICS", 10)
    records = [{"value": str(number), "partition": number % 2, "timestamp": 5} for number in range(4)]
    topics = {
        f"t{number}": {"partitions": 2, "config": {"retention.ms": -1 if number % 2 else 60_000}, "records": records}
        for number in range(30)
    }
    counts = count_requests(kafka._cluster)
    assert load(kafka, topics, refresh_timestamps=True) == list(topics)
    del counts["InitProducerId"]
    assert counts == {"CreateTopics": 3 * 2, "Metadata": 1 + 3, "DescribeConfigs": 3, "Produce": 30 * 2}
    for number, name in enumerate(topics):
        stored = sorted(kafka.consume(name), key=lambda record: (record.partition, record.offset))
        assert [record.value for record in stored] == [b"0", b"2", b"1", b"3"]
        assert {record.timestamp == 5 for record in stored} == {number % 2 == 1}


@pytest.mark.parametrize(
    ("topics", "sizes"),
    [
        ({f"t{number}": {} for number in range(101)}, [100, 1]),
        ({"a": {"partitions": 999}, "b": {}, "c": {}, "d": {"partitions": 1001}, "e": {}}, [2, 1, 1, 1]),
        ({"a": {"records": ["v"] * 9999}, "b": {"records": ["v"]}, "c": {"records": ["v"]}, "d": {}}, [2, 2]),
    ],
    ids=["topics", "partitions", "records"],
)
@pytest.mark.usefixtures("batches_at_once")
def test_a_batch_has_limits(topics, sizes):
    assert [len(batch) for batch in loading._batches(read_seed({"topics": topics}).topics)] == sizes


@pytest.mark.parametrize("undo_failure", [False, True])
@pytest.mark.parametrize("fault", [*BAD_SETTINGS, *BAD_RECORDS])
@pytest.mark.usefixtures("batches_at_once")
def test_the_first_bad_topic_is_reported_and_no_other_is_left_without_its_records(kafka, fault, undo_failure):
    bad, message = (BAD_SETTINGS | BAD_RECORDS)[fault]
    topics = {"a": GOOD, "b": GOOD, "c": bad, "d": GOOD, "e": {"partitions": 0}, "f": GOOD}
    with pytest.raises((RequestFailed, ValueError), match=message):
        load(kafka, topics, undo_failure=undo_failure)
    kept = {"c": 0, "d": 2} if fault in BAD_RECORDS and not undo_failure else {}
    assert record_counts(kafka) == {"a": 2, "b": 2, **kept}


@pytest.mark.parametrize("fault", BAD_RECORDS)
def test_a_small_seed_creates_no_topic_after_a_rejected_record(kafka, fault):
    bad, message = BAD_RECORDS[fault]
    with pytest.raises((RequestFailed, ValueError), match=message):
        load(kafka, {"a": GOOD, "b": {}, "c": bad, "d": GOOD, "e": {}})
    assert record_counts(kafka) == {"a": 2, "b": 0, "c": 0}


def test_each_of_the_first_topics_with_records_ends_its_batch():
    topics = {"a": {}, "b": {}} | {f"t{number}": GOOD for number in range(15)}
    assert [len(batch) for batch in loading._batches(read_seed({"topics": topics}).topics)] == [3, *[1] * 9, 5]


@pytest.mark.usefixtures("batches_at_once")
def test_names_that_collide_are_rejected_within_one_seed(kafka):
    with pytest.raises(RequestFailed, match="creating topic a_b: INVALID_TOPIC"):
        load(kafka, {"a.b": GOOD, "a_b": GOOD})
    assert record_counts(kafka) == {"a.b": 2}


@pytest.mark.parametrize("undo_failure", [False, True])
@pytest.mark.usefixtures("batches_at_once")
def test_a_topic_that_another_client_creates_meanwhile_is_left_alone(kafka, undo_failure):
    any_broker = kafka._cluster.any_broker

    async def create_first(request):
        if isinstance(request, CreateTopicsRequest) and len(request.topics) > 1 and not request.validate_only:
            await kafka._cluster.create_topic("b")
        return await any_broker(request)

    kafka._cluster.any_broker = create_first
    with pytest.raises(RequestFailed) as raised:
        load(kafka, dict.fromkeys("abc", GOOD), undo_failure=undo_failure)
    assert raised.value.code is ErrorCode.TOPIC_ALREADY_EXISTS
    assert record_counts(kafka) == {"a": 2, "b": 0} | ({} if undo_failure else {"c": 2})


@pytest.mark.usefixtures("batches_at_once")
def test_an_existing_topic_in_a_batch_is_refilled(kafka):
    kafka.topic("b")
    assert load(kafka, dict.fromkeys("abc", GOOD), refill=["b"]) == ["a", "c"]
    assert record_counts(kafka) == {"a": 2, "b": 2, "c": 2}


@pytest.mark.usefixtures("batches_at_once")
def test_a_cancellation_finishes_the_batch_and_starts_no_other(kafka, monkeypatch):
    monkeypatch.setattr(loading, "BATCH_TOPICS", 2)
    any_broker = kafka._cluster.any_broker

    async def cancelled_load():
        def cancel_at_creation(request):
            if isinstance(request, CreateTopicsRequest) and not request.validate_only:
                task.cancel()
            return any_broker(request)

        kafka._cluster.any_broker = cancel_at_creation
        task = asyncio.create_task(apply_seed(kafka._cluster, read_seed({"topics": dict.fromkeys("abcd", GOOD)})))
        await asyncio.wait([task])
        return task.cancelled()

    assert kafka.universe.run(cancelled_load())
    assert record_counts(kafka) == {"a": 2, "b": 2}
