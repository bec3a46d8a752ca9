"""The isolation mode `topics`, which deletes the topics and schemas that each test has created.

The consumers of those topics are then removed from their groups, so that they lose their positions. That happens only
before the next test, so that a fixture can still commit at its teardown. If any test can use the cluster without
`prepare`, it happens at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.checks.events import printable
from blumfeld.testing.helpers import notices
from blumfeld.testing.isolation.mode import Circumstances, Mode

if TYPE_CHECKING:
    from blumfeld.testing.isolation.evictions import Evictions
    from blumfeld.testing.isolation.topic_cleanup import TopicCleanup
    from blumfeld.testing.kafka import Kafka
    from blumfeld.testing.view import View

_ADVICE: Final = (
    "Earlier tests or wider-scoped fixtures left this state behind. To remove the records and keep services running,\n"
    "set `kafka_isolation = records` in the pytest configuration. To start every test with a clean cluster, set\n"
    '`kafka_isolation = reset`, or add @pytest.mark.kafka(isolation="reset").'
)
_LOST_TOPICS: Final = (
    "After an earlier test, the cleanup deleted {} while a consumer was still subscribed.\n"
    "The test had created the topic before `kafka` was set up, probably in a function-scoped fixture. To keep such\n"
    "topics, set `kafka_isolation = records` or `kafka_keep_fixture_topics = true` in the pytest configuration, or\n"
    "give the fixture a wider scope."
)
_OLD_RECORDS: Final = (
    "it read the topic {}, which held records of an earlier test, so an assertion can pass by mistake. Only the topics "
    "that a test with the `kafka` fixture creates are deleted: set kafka_isolation = records."
)


class TopicsMode(Mode):
    """The mode `topics`."""

    def __init__(self, cleanup: TopicCleanup, evictions: Evictions, view: View) -> None:
        self._view = view
        self._cleanup = cleanup
        self._evictions = evictions
        self._leftovers: list[str] = []

    def share(self) -> None:
        self._cleanup.share()

    def prepare(self, test: Circumstances) -> None:
        self._view.hides = False
        self._view.add_earlier_tests(test.unclaimed_ms)
        if test.owned_ms is not None:
            self._cleanup.begin_test([*test.unclaimed_ms, *test.owned_ms])
        if test.unclaimed_ms:
            self._cleanup.clean_up_periods(test.unclaimed_ms)
        self._evictions.evict_consumers()
        self._evictions.wait_for_consumers()
        if test.is_own and test.follows_test:
            self._leftovers, written = self._cleanup.find_leftovers()
            self._view.old_topics = written if test.owned_ms is None else set()  # or the test has written them

    def begin_test(self) -> None:
        self._view.hides = False
        self._view.begin_test()
        self._cleanup.begin_test()

    def use(self, kafka: Kafka, *, keeps_existing: bool) -> None:
        self._cleanup.use(kafka, keeps_existing=keeps_existing)

    def clean_up(self) -> None:
        for topic in sorted(self._view.old_topics & self._cleanup.read_topics):
            notices.note(_OLD_RECORDS.format(topic), f"old records of {topic}")
        self._cleanup.clean_up()

    def end_test(self, *, is_open_to_all: bool) -> None:
        self._leftovers = []
        self._view.end_test()
        self._cleanup.end_test()
        if is_open_to_all:
            self._evictions.evict_consumers()

    def explain_failure(self) -> list[tuple[str, str]]:
        sections = []
        if self._leftovers:
            text = "\n".join([*map(printable, self._leftovers), _ADVICE])
            sections.append(("Kafka leftovers from earlier tests", text))
        if lost := ", ".join(sorted(self._cleanup.lost_fixture_topics)):
            sections.append(("Kafka topics deleted under a consumer", _LOST_TOPICS.format(lost)))
        return sections
