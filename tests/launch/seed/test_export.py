"""Tests the records in a seed that `blumfeld clone` saves."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.client.admin.topology import by_leader
from blumfeld.client.errors import NoBroker
from blumfeld.launch.seed import export
from blumfeld.launch.seed.seed_file import read_seed
from blumfeld.testing import Kafka
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka


def save(kafka: Kafka, topic: str, count: int, file: Path) -> None:
    arguments = ["clone", kafka.bootstrap_servers, "--topic", topic, "--records", str(count), "--save", str(file)]
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 0, result.output


def test_records_are_counted_instead_of_offsets(kafka: Kafka, kafka_topic: str, tmp_path: Path) -> None:
    with kafka.transaction() as transaction:
        for number in range(5):
            transaction.produce(kafka_topic, str(number))
            transaction.commit()
            transaction.produce(kafka_topic, *["aborted"] * 10)
            transaction.abort()
    for count, values in (3, [b"2", b"3", b"4"]), (9, [b"0", b"1", b"2", b"3", b"4"]):
        save(kafka, kafka_topic, count, tmp_path / "seed.json")
        assert [record.value for record in read_seed(tmp_path / "seed.json").topics[0].records] == values


def test_saved_seed_does_not_expire(kafka: Kafka, tmp_path: Path) -> None:
    topic, file = kafka.topic(config={"retention.ms": timedelta(days=1)}), tmp_path / "seed.json"
    kafka.produce(topic, "tea")
    (original,) = kafka.consume(topic)
    save(kafka, topic, 1, file)
    kafka.delete_topic(topic)
    kafka.seed(file)
    assert kafka.consume(topic) == [original]
    kafka.delete_topic(topic)
    kafka.cluster.clock.advance(days=30)
    kafka.seed(file)
    kafka.cluster.clock.advance(hours=23)
    (loaded,) = kafka.consume(topic)
    assert loaded.timestamp >= original.timestamp + 30 * 86_400_000


def exported_values(kafka, count):
    seed, _ = kafka.universe.run(export.export_seed(kafka._cluster, (), count))
    return {topic.name: [(record.partition, int(record.value)) for record in topic.records] for topic in seed.topics}


def seed_numbers(kafka, names, lengths):
    """Write the numbers from 0 to each partition's length."""
    records = [{"partition": at, "value": str(n)} for at, length in enumerate(lengths) for n in range(length)]
    kafka.seed({"topics": {name: {"partitions": len(lengths), "records": records} for name in names}})


@pytest.mark.slow
def test_partitions_share_a_fetch_and_topics_share_their_offset_lookups():
    names, lengths = [f"t{number:02}" for number in range(21)], [20, 0, 1, 3]
    with simulated_kafka() as kafka:
        seed_numbers(kafka, names, lengths)
        counts = count_requests(kafka._cluster)
        assert exported_values(kafka, 2) == {name: [(0, 18), (0, 19), (2, 0), (3, 1), (3, 2)] for name in names}
        assert (counts["Fetch"], counts["ListOffsets"], counts["Metadata"]) == (21, 2 * 3, 1 + 2 + 21)


@pytest.mark.slow
@pytest.mark.parametrize("shares_lookups", [True, False])
def test_only_an_open_transaction_causes_a_warning(monkeypatch, capsys, shares_lookups):
    monkeypatch.setattr(export, "TOPICS_PER_OFFSET_LOOKUP", 2)
    if not shares_lookups:
        monkeypatch.setattr(export, "by_leader", lambda _: {})
    with simulated_kafka() as kafka:
        seed_numbers(kafka, "abc", [1, 2])
        with kafka.transaction() as transaction:
            transaction.produce("a", "7", partition=1)
            transaction.produce("c", "7", partition=0)
            exported_values(kafka, 5)
            assert "a transaction is open in a-1 at offset 2, c-0 at offset 1. " in capsys.readouterr().err
            transaction.abort()
        exported_values(kafka, 5)
        assert capsys.readouterr().err == ""


def test_each_broker_is_asked_only_for_the_partitions_that_it_leads():
    def topic(name, leaders):
        partitions = [SimpleNamespace(partition_index=at, leader_id=leader) for at, leader in enumerate(leaders)]
        return SimpleNamespace(name=name, partitions=partitions)

    topics = [topic("a", [0, 1, 0, -1]), topic("b", [1, 2]), topic("offline", [-1])]
    assert by_leader(topics) == {0: {"a": [0, 2]}, 1: {"a": [1], "b": [0]}, 2: {"b": [1]}}


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("fault", ["lost connection", "omitted partition", "start before the log"])
def test_a_topic_whose_shared_offsets_are_unusable_is_exported_whole(monkeypatch, fault):
    async def faulty(*arguments, list_offsets=export.list_offsets, **options):
        async for entry in list_offsets(*arguments, **options):
            if (entry.topic, entry.partition) != ("b", 1):
                yield entry
            elif fault == "lost connection":
                raise NoBroker("no broker could be reached")
            elif fault == "start before the log":
                yield entry._replace(number=entry.number or -1)

    with simulated_kafka() as kafka:
        seed_numbers(kafka, "abc", [1, 2])
        monkeypatch.setattr(export, "list_offsets", faulty)
        assert exported_values(kafka, 5) == {name: [(0, 0), (1, 0), (1, 1)] for name in "abc"}
