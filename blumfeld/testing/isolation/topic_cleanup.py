"""Delete the topics and schemas that a test has created, for the modes `topics` and `reset`.

`begin_test` records a baseline, which is the topics and schemas that outlive the test. `clean_up` deletes everything
else.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Final

from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.unpatched import real_files
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.testing.helpers.owners import owners
from blumfeld.testing.helpers.polling import now_s, poll
from blumfeld.testing.isolation import leaked_state
from blumfeld.testing.isolation.baseline import Baseline
from blumfeld.testing.kafka import Kafka, connection_of

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.isolation.evictions import Evictions
    from blumfeld.testing.isolation.mode import Periods
    from blumfeld.testing.isolation.shared_cluster import SharedCluster
    from blumfeld.testing.restarts import RecordLoss

STALL_S: Final = 1.0
"""A cleanup that takes longer may have met a stalled broker, whose list of topics is out of date."""
CATCH_UP_S: Final = 10.0


async def _list_same_topics(client: ClusterClient) -> bool:
    """Return whether all active brokers list the same topics."""
    request = MetadataRequest(topics=None, allow_auto_topic_creation=False)
    try:
        responses = [await client.broker(each.node_id, request) for each in (await client.metadata([])).brokers]
    except (ClientError, NodeConnectionError):
        return False
    return len({frozenset(topic.name for topic in response.topics) for response in responses}) <= 1


class TopicCleanup:
    """The owners of one cluster's topics and schemas.

    Attributes:
        lost_fixture_topics: The topics that were created before `use`, and then deleted while they had a consumer.
    """

    def __init__(self, cluster: SharedCluster, state: ClusterState, loss: RecordLoss, evictions: Evictions) -> None:
        self._cluster = cluster
        self._state = state
        self._loss = loss
        self._evictions = evictions
        self.lost_fixture_topics: set[str] = set()
        self._initial_offsets: leaked_state.EndOffsets = {}
        self._lasting_offsets: dict[str, Mapping[int, int]] = {}
        self._baseline: Baseline | None = None
        self._kafka: Kafka | None = None
        self._fixture_topics: set[str] = set()
        """The topics that the current test created before `use`."""
        self._lasting_topics: dict[object, set[str]] = {}
        """The topics that `end_lasting` has kept, by their owner."""
        self._states_before: dict[object, tuple[Baseline | None, leaked_state.EndOffsets]] = {}

    def share(self) -> None:
        """Record the cluster's initial topics."""
        self._initial_offsets = leaked_state.end_offsets(self._serving())
        self._lasting_offsets = dict(self._initial_offsets)
        self._state.call_brokers("state/created")

    def _serving(self) -> Connection | None:
        return connection_of(self._cluster.kafka) if self._state.is_serving else None

    def begin_test(self, owned_periods_ms: Periods = ()) -> None:
        """Record the baseline, unless it exists. It lacks the topics and schemas that were created in these periods."""

        def is_owned(time_ms: int) -> bool:
            return any(start < time_ms <= end for start, end in owned_periods_ms)

        if self._baseline is None:
            self._baseline = self._read_state()
            if self._baseline and owned_periods_ms:
                times = self._state.call_brokers("state/created")
                topics = {name for found in times for name, time_ms in found.items() if is_owned(time_ms)}
                self._baseline.exclude(topics.difference(self._initial_offsets), is_owned)

    @real_files()
    def _read_state(self) -> Baseline | None:
        """Return the current topics and schemas, or None if the cluster cannot be asked."""
        with suppress(Exception):  # a test's mocks can raise anything
            if self._state.is_serving:
                return Baseline(self._cluster.kafka)
        return None

    def use(self, kafka: Kafka, *, keeps_existing: bool) -> None:
        """Clean up through the test's client. With `keeps_existing`, what the test has created so far outlives it."""
        self._kafka, earlier = kafka, self._baseline
        # A project can override the client's address with that of another cluster.
        if earlier is None or kafka.bootstrap_servers != self._cluster.bootstrap_servers:
            self._baseline = Baseline(kafka)
        elif keeps_existing:
            self._baseline = Baseline(kafka)
            self._evictions.recreated_topics -= self._baseline.topics - earlier.topics
        else:
            with suppress(Exception):  # a test's mocks can raise anything
                self._fixture_topics = set(kafka.topics()) - earlier.topics

    def begin_lasting(self) -> None:
        """Let what is created from now until `end_lasting` outlive the tests. Such periods can be nested."""
        state = self._read_state()
        ends = leaked_state.end_offsets(self._serving()) if state and state.topics else {}
        self._states_before[owners.fixture] = state, ends

    def end_lasting(self) -> None:
        """End the period of `begin_lasting`. Without that call, it is the time since `share`."""
        owner = owners.fixture
        before, ends_before = self._states_before.pop(owner, (None, {}))
        if after := self._read_state():
            self._lasting_topics[owner] = after.topics.difference(before.topics if before else self._initial_offsets)
            ends = leaked_state.end_offsets(self._serving()) if after.topics else {}
            self._lasting_offsets.update(item for item in ends.items() if item[1] != ends_before.get(item[0]))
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
            self._cluster.start()

    def clean_up(self) -> None:
        """Delete the topics and undo the schema changes that the baseline lacks."""
        if self._baseline is None:
            return
        self.start_brokers()
        began_s = now_s()
        if unreported := self._fixture_topics - self.lost_fixture_topics:
            self.lost_fixture_topics |= unreported & leaked_state.consumed_topics(self._serving())
        # A consumer that created its topic again, and found no record in it, is still at offset 0 and need not rejoin.
        unused = leaked_state.empty_topics(self._serving(), self._evictions.recreated_topics & self._baseline.topics)
        self._baseline.topics -= self._evictions.recreated_topics
        self._evictions.recreated_topics = unused
        with nullcontext(self._kafka) if self._kafka else self._connect() as kafka:
            self._evictions.deleted_topics |= self._baseline.restore(kafka) - unused
            if now_s() - began_s > STALL_S and len(self._state.brokers) > 1 and not self._state.cut_links:
                # A missed topic, or a deleted one that is still listed, would become part of the next baseline.
                self._wait_for_brokers()
                self._evictions.deleted_topics |= self._baseline.restore(kafka) - unused

    def _wait_for_brokers(self) -> None:
        """Wait until the brokers list the same topics, for at most `CATCH_UP_S`."""
        with self._connect() as kafka:
            connection = connection_of(kafka)
            poll(lambda: connection.run(_list_same_topics(connection.client)), CATCH_UP_S)

    def _connect(self) -> Kafka:
        """Return a new client, because a test can close `Cluster.kafka`."""
        return self._cluster.kafka.with_timeout(timeout_s=self._state.timeout_s)

    def clean_up_periods(self, periods_ms: Periods) -> None:
        """Delete what was created during earlier tests that had no baseline."""
        current, self._baseline = self._baseline, None
        self.begin_test(periods_ms)
        self.clean_up()
        self._baseline = current

    def end_test(self) -> None:
        """Discard the baseline. What `clean_up` has not deleted outlives the test."""
        self._baseline = self._kafka = None
        self._fixture_topics = set()

    def find_leftovers(self) -> tuple[list[str], set[str]]:
        """Describe the state that earlier tests have left, and name the topics that hold their records."""
        lines, ends = leaked_state.find_leftovers(self._serving(), self._initial_offsets)
        lasting = self._lasting_offsets
        emptied = {key.name: starts for key, starts in self._state.view.starts.items()}  # by the mode `records`
        return lines, {
            topic
            for topic, found in ends.items()
            if found != lasting.get(topic) and any(end > emptied.get(topic, {}).get(at, 0) for at, end in found.items())
        }

    @property
    def read_topics(self) -> set[str]:
        """The topics that the current test has consumed or searched."""
        return connection_of(self._kafka).read_topics if self._kafka else set()

    @contextmanager
    def isolated(self) -> Iterator[None]:
        """Run all steps around one test, or around a part of one."""
        self.start_brokers()
        self._evictions.wait_for_consumers()
        outer = self._baseline, self._kafka, self._fixture_topics
        if self._baseline:  # the enclosing test owns these topics
            self._baseline.topics -= self._evictions.recreated_topics
            self._evictions.recreated_topics = set()
        self.end_test()
        self._baseline = Baseline(self._cluster.kafka)
        try:
            yield
        finally:
            self.clean_up()
            self._baseline, self._kafka, self._fixture_topics = outer
            self._state.refresh_registry()
            self._evictions.evict_consumers()
