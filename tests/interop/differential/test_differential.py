"""Checks that Blumfeld differs from Apache Kafka exactly as the compatibility table documents."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.peers.kafka import KafkaPeer
from blumfeld.testing import Cluster
from tests.interop.differential.compare import (
    BEGIN,
    END,
    MISSING,
    Difference,
    Row,
    differences,
    matches,
    rows,
    unexplained,
)
from tests.interop.differential.play import run_script
from tests.interop.differential.settings import SETTINGS
from tests.interop.java import QUICK, require_java
from tests.interop.java_classes import class_archive_options


@pytest.fixture
def apache_kafka(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    options = [*QUICK, "-Xmx512m", *class_archive_options(require_java())]
    monkeypatch.setattr("bench.peers.kafka.JVM_OPTIONS", options)
    peer = KafkaPeer(tmp_path / "kafka")
    with open(tmp_path / "kafka" / "1" / "server.properties", "a", encoding="utf-8") as properties:
        properties.writelines(f"{name}={value}\n" for name, value in SETTINGS.items())
    with peer:
        peer.start()
        peer.wait_ready()
        yield peer.bootstrap_servers


@pytest.fixture
def blumfeld(tmp_path: Path) -> Iterator[str]:
    with Cluster(data=tmp_path / "ours", profile="none", config=SETTINGS) as cluster:
        yield cluster.bootstrap_servers


@pytest.mark.java
@pytest.mark.slow
def test_differences_from_apache_kafka_match_the_documented_table(apache_kafka: str, blumfeld: str) -> None:
    kafka, ours = run_script(apache_kafka), run_script(blumfeld)
    assert len(kafka) > 900
    new, stale = unexplained(differences(kafka, ours), rows())
    assert not new, "not in differences.md:\n" + "\n".join(map(str, new))
    assert not stale, "no longer different:\n" + "\n".join(map(str, stale))


def test_every_documented_difference_has_a_reason() -> None:
    table = rows()
    assert len(table) > 20
    assert all(row.why for row in table)


KAFKA = {
    "same": {"error_code": "NONE"},
    "other": {"topics": [{"name": "a", "offset": 1, "ids": [1, 2]}, {"name": "b"}, {"name": "a", "offset": 3}]},
    "closed": "connection closed",
}
OURS = {
    "same": {"error_code": "NONE"},
    "other": {"topics": [{"name": "a", "offset": 2, "ids": [1]}, {"name": "a", "offset": 3}]},
    "closed": {"error_code": "NONE"},
}
FOUND = [
    Difference("other", "topics[a].offset", "1", "2"),
    Difference("other", "topics[a].ids", "[1, 2]", "[1]"),
    Difference("other", "topics[b]", "(something)", MISSING),
    Difference("closed", "answer", "connection closed", "(something)"),
]


def test_differences_are_identified_by_step_and_field_path() -> None:
    assert differences(KAFKA, OURS) == FOUND


def test_unexplained_returns_unmatched_differences_and_stale_rows() -> None:
    table = [Row("oth*", "topics[a].*", "*", "*", "why"), Row("closed", "answer", "connection closed", "*", "why")]
    assert unexplained(FOUND, table) == ([FOUND[2]], [])
    stale = Row("other", "topics[b]", "(something)", "else", "why")
    assert unexplained(FOUND, [*table, stale]) == ([FOUND[2]], [stale])


def test_table_row_round_trips_special_characters() -> None:
    odd = Difference("a step", "topics[a].text", "with | and\nmore", "*plain*")
    line = (
        f"{str(odd).replace('| a step |', '| `a step` |').replace('| topics[a].text |', '| `topics[a].text` |')} why |"
    )
    (row,) = rows(f"{BEGIN}\n| step | field | Apache Kafka | Blumfeld | why |\n|---|---|\n{line}\n{END}")
    assert row == Row(*odd, "why")
    assert row.explains(odd)


def test_pattern_treats_star_as_wildcard_and_brackets_as_literals() -> None:
    assert matches("topics[a].offset", "topics[a].*")
    assert matches("topics[a].offset", "*offset")
    assert not matches("topicsa.offset", "topics[a].offset")
