"""A topology is valid only if every repartition topic gets its partition count from a source topic."""

from contextlib import nullcontext

import pytest

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.topics import configure
from blumfeld.coordinator.group.streams.topology import Topology
from tests.coordinator.group.harness import FakeTopics
from tests.coordinator.group.streams.members import subtopology, topology


@pytest.mark.parametrize(
    ("writer", "problem"), [("source", None), ("reader", "cycle"), (None, "no subtopology writes")]
)
def test_repartition_topic_needs_an_upstream_writer(writer, problem):
    sinks = {writer: ("again",)}
    given = topology(
        subtopology("source", "orders", sinks=sinks.get("source", ())),
        subtopology("reader", repartition=("again",), sinks=sinks.get("reader", ())),
    )
    with pytest.raises(RequestRejected, match=problem) if problem else nullcontext():
        assert configure(Topology.from_request(given), FakeTopics(orders=4)).task_counts == {"source": 4, "reader": 4}
