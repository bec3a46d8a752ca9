"""Note in pytest's summary if tests that request no fixture can see each other's records.

With `blumfeld_env`, the modes `topics` and `reset` clean up only before a test that requests a fixture. Most other
tests never use Kafka, so the broker's request log decides afterwards whether a note is due.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.isolation.mode import Periods
    from blumfeld.testing.pytest_support.summary import SummarySection

_ACTIVE_APIS: Final = ("API_VERSIONS", "LIST_OFFSETS", "PRODUCE")
"""The requests that show a test's own use of Kafka. A service that is idle also fetches during unrelated tests."""


def note_unisolated_tests(cluster: Cluster, tests: Sequence[tuple[str, Periods]], notes: SummarySection) -> None:
    """Check consecutive tests without a cleanup, each given by its name and its periods."""
    requests = []
    with suppress(Exception):  # the broker may be stopped, and a test's mocks can raise anything
        requests = cluster.requests(api=(*_ACTIVE_APIS, "FETCH")) if len(tests) > 1 else []
    written: set[str] = set()
    position = 0
    for name, periods in tests:
        first = position
        while periods and position < len(requests) and requests[position].at.timestamp() * 1000 <= periods[-1][1]:
            position += 1
        own = [request for request in requests[first:position] if request.at.timestamp() * 1000 > periods[0][0]]
        read = written.intersection(topic for request in own if request.api == "FETCH" for topic in request.topics)
        if read and any(request.api in _ACTIVE_APIS for request in own):
            notes.add_once(
                f"{name}: a client read the topic {min(read)}, which held records of an earlier test. These tests are "
                "not isolated, because they request no Kafka fixture: set kafka_isolation = records.",
                "tests without fixtures",
            )
            return
        written.update(topic for request in own if request.api == "PRODUCE" for topic in request.topics)
