"""The isolation mode `records`: topics, groups and connections stay, and only the records go.

The mode compares the end offsets of all partitions with those that it saw last. A partition whose end has moved was
written by a test, unless that happened before the first test or between `begin_lasting` and `end_lasting`. Those
records are *seeded*. The view of the next test starts at the end of each written partition, and the brokers delete the
records below it. An external cluster gets only the view.

That happens after each test, because the next one can use another mode, and again before each test, because a service
keeps running in between.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, Final

from blumfeld.checks.events import printable
from blumfeld.client.errors import ClientError
from blumfeld.control import client_activity
from blumfeld.control.client import ControlError
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.testing.helpers import names, notices
from blumfeld.testing.helpers.owners import owners
from blumfeld.testing.isolation.end_offsets import read_end_offsets
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed, Mode

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.kafka import Kafka
    from blumfeld.testing.view import TopicKey, View

MAX_LINES: Final = 20
MAX_SEEDED_STATES: Final = 100_000


class RecordsMode(Mode):
    """The mode `records`.

    Args:
        view: The view of the clients that tests use.
        connect: Provides a connection for a `with` block.
        controls: Returns the control ports of the brokers. It is None for an external cluster.
        start_brokers: Brings back the brokers that a test has stopped.
        evict_consumers: Evicts the consumers of the topics that a test in another mode has deleted.
    """

    def __init__(
        self,
        view: View,
        connect: Callable[[], AbstractContextManager[Connection]],
        controls: Callable[[], list[Control]] | None = None,
        start_brokers: Callable[[], None] = lambda: None,
        evict_consumers: Callable[[], None] = lambda: None,
    ) -> None:
        self._evict_consumers = evict_consumers
        self._start_brokers = start_brokers
        self.view = view
        self.is_shared = False
        self._connect = connect
        self._controls = controls
        self._ends: dict[TopicKey, dict[int, int]] = {}
        self._written: set[tuple[TopicKey, int]] = set()
        self._seeded: set[tuple[TopicKey, int]] = set()
        self._seeded_starts: dict[tuple[TopicKey, int, int], int] = {}
        """The view's start for each partition and end offset at which the partition had only seeded records."""
        self._lost_seeds: set[TopicKey] = set()
        self._live_clients: list[str] = []

    def share(self) -> None:
        self.is_shared = self.view.hides = True
        if self._controls is not None:  # the records of an external cluster may be those of an earlier run
            client_activity.start_tracking(self._controls())
            self.keep_records()

    def prepare(self, test: Circumstances) -> None:
        self.view.hides = True
        self._start_brokers()
        self._evict_consumers()
        if self._controls is not None:
            self._live_clients = client_activity.remove_departed(self._controls())
        if test.owned_ms is None or not test.follows_test:  # otherwise new records may be this test's
            self._remove_records(is_thorough=True)
        if test.owned_ms is not None:
            self.begin_test()

    def begin_test(self) -> None:
        self.view.hides = True
        self.view.begin_test()
        names.collectors.setdefault(self, set())

    def use(self, kafka: Kafka, *, keeps_existing: bool) -> None:
        if self not in names.collectors:  # the test framework has not known about this cluster
            self._begin_unprepared_test()

    def _begin_unprepared_test(self) -> None:
        if not self.is_shared:
            self._start_brokers()
            self.share()
        self.prepare(Circumstances(follows_test=True))
        self.begin_test()

    @contextmanager
    def isolated(self) -> Iterator[None]:
        """Run all steps around one test, or around a part of one."""
        hides, outer_names = self.view.hides, names.collectors.pop(self, None)
        outer_aborts, self.view.aborts = self.view.aborts, []
        if self.is_shared and outer_names is None:  # a class's set-up may have run, or a service may have written late
            self._start_brokers()
            changed = self._find_changes()
            self._written |= {(key, partition) for key, partition in changed if key in self.view.starts}
            self._keep(changed - self._written)
        self._begin_unprepared_test()
        try:
            yield
        finally:
            self.clean_up()
            self.end_test(is_open_to_all=False)
            self.view.hides, self.view.aborts = hides, outer_aborts
            if outer_names is not None:
                names.collectors[self] = outer_names
                self.begin_test()

    def begin_lasting(self) -> None:
        """Let the records from now until `end_lasting` outlive the tests."""
        if not owners.is_in_nested_fixture:
            with suppress(IsolationFailed):  # the next `prepare` reports that
                self._written |= self._find_changes()

    def end_lasting(self) -> None:
        """End the period of `begin_lasting`. Without that call, it is the time since `share`."""
        if not owners.is_in_fixture:  # the fixture yields in a block of `isolated`, whose topics must outlive this test
            names.collectors.get(self, set()).clear()
        with suppress(IsolationFailed):
            self.keep_records()

    @contextmanager
    def hiding_new_records(self) -> Iterator[None]:
        """Hide what is written during a block outside a test. A service that starts there can replay old input."""
        if owners.is_in_fixture:
            self.keep_records()
        yield
        self._advance_view(self._find_changes())

    def keep_records(self, topics: Collection[str] | None = None) -> None:
        """Count the new records of these topics, or of all topics, as seeded."""
        changed = self._find_changes()
        seeded = {(key, partition) for key, partition in changed if topics is None or key.name in topics}
        self._written |= changed - seeded
        self._keep(seeded)

    def _keep(self, partitions: set[tuple[TopicKey, int]]) -> None:
        self._seeded |= partitions
        for key, partition in partitions - self._written:
            if len(self._seeded_starts) < MAX_SEEDED_STATES:
                start = self.view.starts.get(key, {}).get(partition, 0)
                self._seeded_starts[key, partition, self._ends[key][partition]] = start

    def on_restored(self) -> None:
        """Show the records that a snapshot has brought back.

        They outlive the test only if they were seeded, or if a fixture with a wider scope has restored them.
        """
        changed, self._written = self._find_changes() | self._written, set()
        for key, partition in changed:
            end = self._ends[key].get(partition, 0)
            if (start := self._seeded_starts.get((key, partition, end))) is not None:
                self.view.starts.setdefault(key, {})[partition] = start
                self._seeded.add((key, partition))
                self._lost_seeds.discard(key)
            elif end == 0:
                self._seeded.discard((key, partition))
            elif owners.is_in_fixture:
                self._keep({(key, partition)})
            else:
                self._written.add((key, partition))
        self._delete_old_records()

    def clean_up(self) -> None:
        while self.view.aborts:
            self._start_brokers()
            with suppress(ClientError, RuntimeError, TimeoutError):  # the producer was fenced, or its client is closed
                self.view.aborts.pop()()
        if generated := names.collectors.get(self):
            self._start_brokers()
            with self._connect() as connection:
                for topic in connection.run(connection.client.metadata()).topics:
                    if topic.name in generated:
                        with suppress(ClientError):  # its records are removed all the same
                            connection.run(connection.client.delete_topic(topic.name))

    def end_test(self, *, is_open_to_all: bool) -> None:
        self.view.end_test()
        self._live_clients = []
        if names.collectors.pop(self, None) is not None:
            with suppress(IsolationFailed):  # the next `prepare` reports that
                self._remove_records(is_thorough=False)

    def _find_changes(self) -> set[tuple[TopicKey, int]]:
        """Read the end offsets, and return the partitions whose end has moved."""
        try:
            with self._connect() as connection:
                ends = connection.run(read_end_offsets(connection.client, skips_offline=self._controls is None))
        except Exception as error:  # a test's mocks can raise anything
            raise IsolationFailed(
                f"cannot tell this test's records from those of earlier tests, because the end offsets could not be "
                f"read: {error}"
            ) from error
        earlier = {key: self._ends.get(key, {}) for key in ends}
        self._ends = {key: earlier[key] | ends[key] for key in ends}
        self._written = {(key, partition) for key, partition in self._written if key in ends}
        self._seeded = {(key, partition) for key, partition in self._seeded if key in ends}
        self._lost_seeds.intersection_update(ends)
        self.view.starts = {  # a restore can move the end below the start
            key: {partition: start for partition, start in starts.items() if start <= self._ends[key].get(partition, 0)}
            for key, starts in self.view.starts.items()
            if key in ends
        }
        return {(key, index) for key in ends for index, end in ends[key].items() if end != earlier[key].get(index, 0)}

    def _remove_records(self, *, is_thorough: bool) -> None:
        """Advance the view. With `is_thorough`, also repeat the deletion, which a new replica has missed."""
        written, self._written = self._find_changes() | self._written, set()
        self._advance_view(written)
        if written or is_thorough:
            self._delete_old_records()

    def _advance_view(self, written: set[tuple[TopicKey, int]]) -> None:
        for key, partition in written:
            self.view.starts.setdefault(key, {})[partition] = self._ends[key][partition]
        self._lost_seeds.update(key for key, _ in self._seeded & written)
        self._seeded -= written

    def _delete_old_records(self) -> None:
        for control in self._controls() if self._controls else ():
            self.send_starts(control)

    def send_starts(self, control: Control) -> None:
        """Make a broker delete the records below the view, and let its consumers skip them."""
        offsets = {
            uuid_to_text(key.id): [starts.get(partition, 0) for partition in range(max(starts, default=0) + 1)]
            for key, starts in self.view.starts.items()
        }
        try:
            failures = control.call("state/remove-records", offsets=offsets) if offsets else []
        except ControlError as error:
            failures = [str(error)]
        if failures:
            notices.note(
                f"the records of earlier tests could not be deleted ({failures[0]}). `kafka` hides them, but other "
                "clients can still read them. Keep the brokers' control ports and disks available between tests.",
                "records not deleted",
            )

    def explain_failure(self) -> list[tuple[str, str]]:
        lines = [
            f"the record at {place} was hidden, because its timestamp lies within an earlier test: "
            f"key {record.key!r:.100}  value {record.value!r:.200}"
            for place, record in self.view.late.items()
        ]
        lines += sorted(
            f"the seeded records of {key.name} were removed, because an earlier test wrote to their partition"
            for key in self._lost_seeds
        )
        lines += [
            f"group {group} had not committed the records of earlier tests in {partitions}, which the mode `records` "
            "has removed. That matters only if its service rebuilds state by replaying input. In that case, produce "
            "all input that this test depends on in this test, with keys of its own"
            for group, partitions in self.view.not_replayed.items()
        ]
        lines += self._live_clients
        if len(lines) > MAX_LINES:
            lines[MAX_LINES:] = [f"and {len(lines) - MAX_LINES} more"]
        return [("Kafka state from earlier tests", "\n".join(map(printable, lines)))] if lines else []
