"""Tests the records in a seed that `blumfeld clone` saves."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.launch.seed.seed_file import read_seed
from blumfeld.testing import Kafka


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
