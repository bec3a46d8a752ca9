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
        topology(subtopology("0", "orders", sinks=("a",)), subtopology("1", repartition=("a", "b"))),
    ],
    ids=[
        "cycle",
        "repartition topic without a writer",
        "no sources",
        "negative partition count",
        "one of two without a writer",
    ],
)
def test_unsatisfiable_topology_is_rejected(given: Given) -> None:
    with pytest.raises(RequestRejected) as refused:
        configured(given, orders=4)
    assert refused.value.error is ErrorCode.STREAMS_INVALID_TOPOLOGY


WRITERS = (subtopology("0", "users", sinks=("a", "b")), subtopology("1", "orders", sinks=("c", "d")))
REPARTITIONED = ("a", "b", "c", "d")


@pytest.mark.parametrize(
    ("joined", "fixed", "expected"),
    [
        ((), {}, [2, 2, 4, 4]),
        ((), {"b": 7, "d": 1}, [2, 7, 4, 1]),
        ((("a", "c"), ("b", "d")), {}, [4, 4, 4, 4]),
        ((("a", "c"), ("prices", "b", "d")), {}, [4, 3, 4, 3]),
        ((("a", "b", "d"),), {"b": 1, "d": 1}, [1, 1, 4, 1]),
    ],
)
def test_repartition_topic_follows_its_own_count_then_its_join_then_its_writer(joined, fixed, expected) -> None:
    reader = subtopology("2", "prices", repartition=REPARTITIONED, joined=joined, counts=fixed)
    found = configured(topology(*WRITERS, reader), users=2, orders=4, prices=3)
    assert missing(found) == dict(zip(REPARTITIONED, expected, strict=True))
    assert found.task_counts == {"0": 2, "1": 4, "2": max(expected)}


def test_wrongly_partitioned_topics_are_reported_in_order() -> None:
    sizes = {name: size for size, name in enumerate("abcdef", 1)}
    problem = configured(topology(subtopology("0", *sizes, joined=(tuple(sizes),))), **sizes).problem
    assert problem.detail.endswith("a 1, b 2, c 3, d 4, e 5, f 6.")


def test_joined_repartition_topics_need_equal_fixed_counts() -> None:
    reader = subtopology("2", repartition=REPARTITIONED, joined=(("b", "d"),), counts={"b": 5, "d": 6})
    problem = configured(topology(*WRITERS, reader), users=2, orders=4).problem
    assert problem.detail == "Co-partitioned topics have different partition counts: b 5, d 6."


def test_partition_counts_pass_through_all_readers_of_a_repartition_topic() -> None:
    given = topology(
        *WRITERS,
        subtopology("2", repartition=("a", "c"), sinks=("e",)),
        subtopology("3", "prices", repartition=("d",), sinks=("f",)),
        subtopology("4", repartition=("a",), sinks=("g",)),
        subtopology("5", repartition=("g", "f", "e")),
    )
    found = configured(given, users=2, orders=4, prices=3)
    assert list(missing(found).items()) == [("a", 2), ("c", 4), ("d", 4), ("e", 4), ("f", 4), ("g", 2)]


def test_cycle_is_found_beside_topics_with_known_partition_counts() -> None:
    with pytest.raises(RequestRejected, match="cycle"):
        configured(topology(*WRITERS, subtopology("2", repartition=("e",), sinks=("a", "e"))), users=2, orders=4)


def test_repartition_topic_needs_a_writer_even_if_it_exists() -> None:
    with pytest.raises(RequestRejected, match="no subtopology writes"):
        configured(topology(*WRITERS, subtopology("2", repartition=("a", "e"))), users=2, orders=4, e=2)


def test_one_fixed_partition_count_resolves_a_cycle() -> None:
    cycle = subtopology("1", repartition=("a", "b"), sinks=("a", "b"), counts={"b": 3})
    assert missing(configured(topology(subtopology("0", "orders"), cycle), orders=4)) == {"a": 3, "b": 3}


def test_first_writer_in_the_order_of_a_java_hash_map_sets_the_partition_count() -> None:
    """The ID "11" is in the first bucket, and "10" in the last."""
    writers = subtopology("10", "orders", sinks=("a",)), subtopology("11", "users", sinks=("a",))
    found = configured(topology(*writers, subtopology("2", repartition=("a",))), orders=4, users=2)
    assert list(found.task_counts.items()) == [("10", 4), ("11", 2), ("2", 2)]


@pytest.mark.parametrize(("count", "first"), [(12, "P"), (13, "a"), (24, "a"), (25, "P")])
def test_hash_map_order_changes_when_the_table_doubles(count: int, first: str) -> None:
    """The hash of an ID with one character is its code: 80 for P, and 97 for a."""
    names = ["a", "P", *map(str, range(count - 2))]
    ordered = Topology.from_request(topology(*map(subtopology, names))).in_kafkas_order()
    assert next(part.subtopology_id for part in ordered if part.subtopology_id.isalpha()) == first


def test_missing_source_topics_of_all_subtopologies_are_reported_in_order() -> None:
    given = topology(subtopology("0", "orders", *"hgfe"), subtopology("1", *"dcba"))
    assert configured(given, orders=4).problem.detail.startswith("These source topics do not exist: a, b, c")


def test_every_index_of_a_copartition_group_must_exist() -> None:
    part = subtopology("0", "orders", joined=(("orders",),))
    part.copartition_groups[0].source_topics.append(1)
    with pytest.raises(RequestRejected, match="invalid topic index"):
        configured(topology(part), orders=4)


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
