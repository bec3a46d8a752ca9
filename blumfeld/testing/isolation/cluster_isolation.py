"""Isolate the tests that share a cluster. A test framework only decides when each step runs.

The rule: a test sees no record of an earlier test, and a running service receives each record of this test once.

1. `begin_test` records a baseline, which is the topics and schemas that outlive the test.
2. `clean_up` deletes everything else. `reset` restores the whole cluster instead.
3. `evict_consumers` removes the consumers of the deleted topics from their groups, so that they lose their positions.
4. `wait_for_consumers` waits until they can no longer receive a record at an old position.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Final

from blumfeld.control.client import ControlError
from blumfeld.env.unpatched import real_files
from blumfeld.launch.cluster_control.snapshots import restore
from blumfeld.testing.helpers.polling import blocked_loop_hint, poll
from blumfeld.testing.isolation import leaked_state
from blumfeld.testing.isolation.baseline import Baseline
from blumfeld.testing.kafka import Kafka, connection_of

if TYPE_CHECKING:
    from blumfeld.testing.broker_handle import BrokerHandle
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.isolation.shared_cluster import SharedCluster
    from blumfeld.testing.restarts import RecordLoss

SNAPSHOT: Final = "pytest-baseline"
MAX_NOTIFICATION_WAIT_S: Final = 20.0
MAX_REJOIN_WAIT_S: Final = 2.0
"""The time for a notified consumer to rejoin. A consumer that is not polled neither rejoins nor fetches."""


class Isolation:
    """The steps between the tests that share a cluster, available as `Cluster.isolation_steps`.

    Attributes:
        keeps_schema_ids: Whether the IDs of removed schemas still resolve. Set it before the registry starts.
        is_shared: Whether `share` was called.
        lost_fixture_topics: The topics that were created before `use`, and then deleted while they had a consumer.
    """

    def __init__(
        self, cluster: SharedCluster, state: ClusterState, loss: RecordLoss, recreate: Callable[[], None]
    ) -> None:
        self.cluster = cluster
        self.state = state
        self._loss = loss
        self._recreate = recreate
        self.keeps_schema_ids = False
        self.is_shared = False
        self.lost_fixture_topics: set[str] = set()
        self._initial_offsets: leaked_state.EndOffsets = {}
        self._lasting_offsets: dict[str, Mapping[int, int]] = {}
        self._baseline: Baseline | None = None
        self._kafka: Kafka | None = None
        self._fixture_topics: set[str] = set()
        """The topics that the current test created before `use`."""
        self._lasting_topics: dict[object, set[str]] = {}
        """The topics that `end_lasting` has kept, by their owner."""
        self._states_before: dict[object, Baseline | None] = {}
        self._deleted_topics: set[str] = set()
        """The deleted topics whose consumers have not been evicted yet."""
        self._recreated_topics: set[str] = set()
        """The deleted topics that a long-lived client has created again, or is about to. The next test owns them."""
        self._has_evicted = False

    def share(self, *, needs_reset: bool) -> None:
        """Record the cluster's initial state, before its first test."""
        self.is_shared = self.keeps_schema_ids = True
        self._initial_offsets = leaked_state.end_offsets(self._serving())
        self._lasting_offsets = dict(self._initial_offsets)
        self.state.call_brokers("state/created")
        if needs_reset:
            self._save()

    def _save(self) -> None:
        with suppress(ControlError):  # `reset` then starts the cluster again
            self.cluster.snapshot(SNAPSHOT)

    def on_restarted(self, broker: BrokerHandle) -> None:
        """Make a restarted broker record when topics are created, for `begin_test`."""
        if self.is_shared:
            with suppress(ControlError):  # its control port is disabled
                broker.control.send("state/created")

    def _serving(self) -> Connection | None:
        return connection_of(self.cluster.kafka) if self.state.is_serving else None

    def begin_test(self, owned_periods_ms: Sequence[tuple[int, int]] = ()) -> None:
        """Record the baseline, unless it exists.

        Args:
            owned_periods_ms: The earlier periods whose topics and schemas belong to the test, as (start, end) in Unix
                ms. A framework can note these without a request, in case a test turns out to use the cluster.
        """

        def is_owned(time_ms: int) -> bool:
            return any(start < time_ms <= end for start, end in owned_periods_ms)

        if self._baseline is None:
            self._baseline = self._read_state()
            if self._baseline and owned_periods_ms:
                times = self.state.call_brokers("state/created")
                topics = {name for found in times for name, time_ms in found.items() if is_owned(time_ms)}
                self._baseline.exclude(topics.difference(self._initial_offsets), is_owned)

    @real_files()
    def _read_state(self) -> Baseline | None:
        """Return the current topics and schemas, or None if the cluster cannot be asked."""
        with suppress(Exception):  # a test's mocks can raise anything
            if self.state.is_serving:
                return Baseline(self.cluster.kafka)
        return None

    def use(self, kafka: Kafka, *, keeps_existing: bool) -> None:
        """Clean up through the test's client. With `keeps_existing`, what the test has created so far outlives it."""
        self._kafka, earlier = kafka, self._baseline
        # A project can override the client's address with that of another cluster.
        if earlier is None or kafka.bootstrap_servers != self.cluster.bootstrap_servers:
            self._baseline = Baseline(kafka)
        elif keeps_existing:
            self._baseline = Baseline(kafka)
            self._recreated_topics -= self._baseline.topics - earlier.topics
        else:
            with suppress(Exception):  # a test's mocks can raise anything
                self._fixture_topics = set(kafka.topics()) - earlier.topics

    def begin_lasting(self, owner: object) -> None:
        """Let what is created from now until `end_lasting` outlive the tests. Such periods can be nested."""
        self._states_before[owner] = self._read_state()

    def end_lasting(self, owner: object) -> None:
        """End the period of `begin_lasting`. Without that call, it is the time since `share`."""
        before = self._states_before.pop(owner, None)
        if after := self._read_state():
            self._lasting_topics[owner] = after.topics.difference(before.topics if before else self._initial_offsets)
            if topics := self._lasting_topics[owner]:
                ends = leaked_state.end_offsets(self._serving())
                self._lasting_offsets.update((topic, ends[topic]) for topic in topics & ends.keys())
            if self._baseline:
                self._baseline.extend(before or self._baseline, after)

    def release(self, owner: object) -> None:
        """Stop warning about the loss of the topics that were kept for an owner."""
        self._lasting_topics.pop(owner, None)

    def start_brokers(self) -> None:
        """Bring back the brokers that a test stopped. Warn only if topics that were kept lose their records."""
        lasting = set().union(*self._lasting_topics.values())
        if self._baseline:
            lasting &= self._baseline.topics  # an earlier reset or restart may have removed some
        with self._loss.limited_to(lasting):
            self.cluster.start()

    def clean_up(self) -> None:
        """Delete the topics and undo the schema changes that the baseline lacks."""
        if self._baseline is None:
            return
        self.start_brokers()
        if unreported := self._fixture_topics - self.lost_fixture_topics:
            self.lost_fixture_topics |= unreported & leaked_state.consumed_topics(self._serving())
        # A consumer that created its topic again, and found no record in it, is still at offset 0 and need not rejoin.
        unused = leaked_state.empty_topics(self._serving(), self._recreated_topics & self._baseline.topics)
        self._baseline.topics -= self._recreated_topics
        self._recreated_topics = unused
        with nullcontext(self._kafka) if self._kafka else self._connect() as kafka:
            self._deleted_topics |= self._baseline.restore(kafka) - unused

    def _connect(self) -> Kafka:
        """Return a new client, because a test can close `Cluster.kafka`."""
        return self.cluster.kafka.with_timeout(timeout_s=self.state.timeout_s)

    def clean_up_periods(self, periods_ms: Sequence[tuple[int, int]]) -> None:
        """Delete what was created during earlier tests that had no baseline."""
        current, self._baseline = self._baseline, None
        self.begin_test(periods_ms)
        self.clean_up()
        self._baseline = current

    def end_test(self) -> None:
        """Discard the baseline. What `clean_up` has not deleted outlives the test."""
        self._baseline = self._kafka = None
        self._fixture_topics = set()

    def evict_consumers(self) -> None:
        """Make the consumers of the deleted topics discard their positions. Close short-lived consumers first."""
        topics, self._deleted_topics = sorted(self._deleted_topics), set()
        for found in self.state.call_brokers("state/evict", topics=topics) if topics else ():
            self._recreated_topics.update(found)
            self._has_evicted |= bool(found)

    def wait_for_consumers(self, *, after_reset: bool = False) -> None:
        """Wait until no evicted consumer can receive a record twice. The brokers limit the time for each one."""

        def have_reached(*steps: str) -> bool:
            statuses = self.state.call_brokers("state/evicted")
            done = {member for status in statuses for step in steps for member in status[step]}
            return all(done.issuperset(status["expected"]) for status in statuses)

        if len(self.state.brokers) == 1 and blocked_loop_hint():
            return  # the wait could keep a consumer on this event loop from its heartbeat
        if self._has_evicted or after_reset:
            self._has_evicted = False
            poll(lambda: have_reached("notified", "rejoined"), MAX_NOTIFICATION_WAIT_S)
            if len(self.state.brokers) > 1:  # a single broker withholds records until the consumer has rejoined
                poll(lambda: have_reached("rejoined"), MAX_REJOIN_WAIT_S)

    def reset(self) -> None:
        """Restore the state that `share` recorded.

        The restore can fail, for example because a restarted broker lost the snapshot. The cluster is then restarted
        without its data.

        Raises:
            ControlError: If the restore fails and the user supplied the data directory, which is never deleted.
        """
        cluster = self.cluster
        self.end_test()
        if len(self.state.brokers) > 1:  # only a single broker keeps tracking the consumers of an earlier eviction
            self.wait_for_consumers()
        self._deleted_topics, self._recreated_topics = set(), set()
        with self._loss.limited_to(()):
            cluster.start()
            try:
                restore(
                    self.state.controls(), SNAPSHOT
                )  # `Cluster.restore` would make an idle registry create its topic
            except ControlError:
                if not self.state.is_temporary:
                    raise
                self._recreate()
                self._save()
        self.wait_for_consumers(after_reset=True)

    def find_leftovers(self) -> list[str]:
        """Describe the state that earlier tests left in the cluster, with one line for each finding."""
        return leaked_state.find_leftovers(self._serving(), self._initial_offsets)

    def find_written_topics(self) -> set[str]:
        """Return the topics of the initial state and of `end_lasting` to which a test has since written."""
        ends = leaked_state.end_offsets(self._serving()) if self._lasting_offsets else {}
        return {topic for topic, first in self._lasting_offsets.items() if ends.get(topic, first) != first}

    @property
    def read_topics(self) -> set[str]:
        """The topics that the current test has consumed or searched."""
        return connection_of(self._kafka).read_topics if self._kafka else set()

    def clear_logs(self) -> None:
        """Leave the requests and broker warnings of earlier tests out of the next failure report."""
        if self.state.logs_requests:
            self.cluster.clear_requests()
        self.state.begin_test()

    @contextmanager
    def isolated(self) -> Iterator[None]:
        """Run all steps around one test, or around a part of one."""
        self.start_brokers()
        self.wait_for_consumers()
        outer = self._baseline, self._kafka, self._fixture_topics
        if self._baseline:  # the enclosing test owns these topics
            self._baseline.topics -= self._recreated_topics
            self._recreated_topics = set()
        self.end_test()
        self._baseline = Baseline(self.cluster.kafka)
        try:
            yield
        finally:
            self.clean_up()
            self._baseline, self._kafka, self._fixture_topics = outer
            self.state.refresh_registry()
            self.evict_consumers()
