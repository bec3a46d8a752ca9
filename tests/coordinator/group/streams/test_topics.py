"""Deriving task counts and internal topics from a topology, and agreement with Apache Kafka."""

from __future__ import annotations

import subprocess
from pathlib import Path
from random import Random

import pytest

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.statuses import StatusCode
from blumfeld.coordinator.group.streams.topics import ConfiguredTopology, configure
from blumfeld.coordinator.group.streams.topology import Topology
from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import FakeTopics
from tests.coordinator.group.streams.members import Topology as Given
from tests.coordinator.group.streams.members import subtopology, topology
from tests.interop.java import java_command, require_java

PROGRAM = Path(__file__).parent / "java" / "Topologies.java"


def configured(given: Given, **sizes: int) -> ConfiguredTopology:
    return configure(Topology.from_request(given), FakeTopics(**sizes))


def missing(found: ConfiguredTopology) -> dict[str, int]:
    return {topic.name: topic.num_partitions for topic in found.missing}


def test_internal_topics_take_the_largest_source_partition_count() -> None:
    given = topology(
        subtopology("0", "orders", "users", sinks=("again",)),
        subtopology("1", repartition=("again",), changelogs=("c",)),
    )
    found = configured(given, orders=4, users=2)
    assert (found.task_counts, missing(found)) == ({"0": 4, "1": 4}, {"again": 4, "c": 4})
    assert (found.is_ready, found.stateful) == (False, {"1"})
    assert configured(given, orders=4, users=2, again=4, c=4).is_ready


def test_copartitioned_topics_need_equal_partition_counts() -> None:
    joined = topology(subtopology("0", "orders", "users", joined=(("orders", "users"),)))
    problem = configured(joined, orders=4, users=2).problem
    assert problem is not None
    assert problem.code == StatusCode.INCORRECTLY_PARTITIONED_TOPICS
    assert problem.detail == "Co-partitioned topics have different partition counts: orders 4, users 2."
    adapting = topology(
        subtopology("0", "orders", sinks=("again",)),
        subtopology("1", "users", repartition=("again",), joined=(("users", "again"),)),
    )
    assert missing(configured(adapting, orders=4, users=2)) == {"again": 2}


def test_internal_topic_with_a_wrong_partition_count_is_reported() -> None:
    problem = configured(topology(subtopology("0", "orders", changelogs=("c",))), orders=4, c=3).problem
    assert problem is not None
    assert problem.detail == "Topic c has 3 partitions, but the topology requires 4."


@pytest.mark.parametrize(
    "given",
    [
        topology(subtopology("0", repartition=("a",), sinks=("a",))),
        topology(subtopology("0", "orders", repartition=("a",))),
        topology(subtopology("0")),
        topology(subtopology("0", "orders", repartition=("a",), sinks=("a",), counts={"a": -1})),
    ],
    ids=["cycle", "repartition topic without a writer", "no sources", "negative partition count"],
)
def test_unsatisfiable_topology_is_rejected(given: Given) -> None:
    with pytest.raises(RequestRejected) as refused:
        configured(given, orders=4)
    assert refused.value.error is ErrorCode.STREAMS_INVALID_TOPOLOGY


def random_topology(random: Random) -> tuple[str, Given, dict[str, int]]:
    """Return a random, possibly invalid topology as Java input and as request, with the partition counts."""
    sizes = {f"t{n}": random.choice((1, 2, 3, 3, 3)) for n in range(random.randint(1, 4))}
    count = random.choice((1, 2, 3, 5, 14))
    internal = [f"r{n}" for n in range(random.randint(0, count))]
    fixed = {name: random.choice((0, 0, 0, 0, 3)) for name in internal}
    java_input, parts = [], []
    unread = list(internal)
    for number in range(count):
        sources = random.sample(sorted(sizes), random.randint(0 if internal and number else 1, min(2, len(sizes))))
        reads = [unread.pop() for _ in range(min(len(unread), random.randint(0, 2)))] if number else []
        sinks = random.sample(internal, min(len(internal), random.randint(0, 3)))
        changelogs = [f"c{number}"] if random.random() < 0.5 else []
        read = [*sources, *reads]
        joined = [tuple(random.sample(read, random.randint(1, len(read))))] if read and random.random() < 0.4 else []
        counts = {name: fixed[name] for name in reads}
        parts.append(
            subtopology(
                str(number),
                *sources,
                sinks=tuple(sinks),
                repartition=tuple(reads),
                changelogs=tuple(changelogs),
                joined=tuple(joined),
                counts=counts,
            )
        )
        format_values = ",".join(f"{name}:{size}" for name, size in counts.items())
        groups = ",".join(".".join(group) for group in joined)
        java_input.append(
            f"{number}|{','.join(sources)}|{','.join(sinks)}|{format_values}|{','.join(changelogs)}|{groups}"
        )
    for name in [*internal, *(f"c{n}" for n in range(count))]:
        if random.random() < 0.1:
            sizes[name] = random.choice((2, 3))
    if random.random() < 0.05:
        del sizes["t0"]
        sizes["other"] = 1
    return " ".join([",".join(f"{name}:{size}" for name, size in sizes.items()), *java_input]), topology(*parts), sizes


def result_line(given: Given, sizes: dict[str, int]) -> str:
    """Return Blumfeld's result in the output format of the Java program."""
    try:
        found = configured(given, **sizes)
    except RequestRejected:
        return "invalid"

    def format_values(counts: dict[str, int]) -> str:
        return ",".join(f"{name}:{count}" for name, count in sorted(counts.items())) or "-"

    status = "-" if found.problem is None else str(found.problem.code)
    return f"{status} {format_values(dict(found.task_counts))} {format_values(missing(found))}"


@pytest.mark.java
def test_results_match_apache_kafka() -> None:
    stories = [random_topology(Random(seed)) for seed in range(5_000)]
    ours = [result_line(given, sizes) for _, given, sizes in stories]
    assert len({text[0] for text in ours}) == 5, "all statuses occur"
    done = subprocess.run(
        [*java_command(require_java()), str(PROGRAM)],
        input="\n".join(java_input for java_input, _, _ in stories),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    kafkas = [line[2:] for line in done.stdout.splitlines() if line.startswith("= ")]
    assert len(kafkas) == len(ours), done.stderr[-2000:]
    different = [(java_input, k, o) for (java_input, _, _), k, o in zip(stories, kafkas, ours, strict=True) if k != o]
    assert not different, (
        f"{len(different)} of {len(ours)}; for {different[0][0]}\nKafka {different[0][1]}\nours  {different[0][2]}"
    )
