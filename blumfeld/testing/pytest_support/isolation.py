"""Isolate pytest tests that share a cluster, or report the state that leaked between them.

With `kafka_isolation = reset`, a snapshot is taken just after the cluster starts, and is restored before each test.
With any other setting, the state that earlier tests left in the cluster is recorded before each test and shown if the
test fails.

In both modes, consumers that outlive a test are removed from their groups, so that they discard their positions in the
deleted topics. That happens just before the next test, when the consumers of narrower fixtures have already closed.

Invariant: only a `Cluster` that this process started is reset. An external cluster is never registered here.
"""

from __future__ import annotations

import sys
from collections.abc import Generator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.env.unpatched import real_files
from blumfeld.testing.pytest_support import marks, mocks, short_names

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.isolation.baseline import Baseline

SNAPSHOT: Final = "pytest-baseline"
_MAX_EVICTION_WAIT_S: Final = 20.0
_SHARING_FIXTURES: Final = frozenset(
    prefix + suffix
    for prefix in (short_names.SHORT, short_names.LONG)
    for suffix in ("", "_broker", "_bootstrap_servers", "_clients", "_topic", "_registry")
)
_LEFTOVERS: Final = pytest.StashKey[list[str]]()
"""The pytest stash key for the description of the cluster state that earlier tests left behind.

The key is present once the clusters have been prepared for the test.
"""
_ADVICE: Final = (
    "Earlier tests or wider-scoped fixtures left this state behind. To start every test with a clean cluster, set\n"
    '`kafka_isolation = reset` in the pytest configuration, or add @pytest.mark.kafka(isolation="reset").'
)


class SharedCluster:
    """A cluster that outlives a test, and its initial state."""

    def __init__(self, cluster: Cluster, *, needs_snapshot: bool) -> None:
        from blumfeld.testing.isolation.leaked_state import end_offsets

        self.cluster = cluster
        cluster._keeps_schema_ids = True
        self.is_used = False
        self.deleted_topics: set[str] = set()
        """The topics that were deleted after a test, and whose consumers have not been evicted yet."""
        self.recreated_topics: set[str] = set()
        """The deleted topics that a long-lived client has created again, or is about to. The next test owns them."""
        self.fixture_topics: dict[pytest.FixtureRequest, set[str]] = {}
        """The topics that each active fixture of a wider scope has created."""
        self.baseline: Baseline | None = None
        """What outlives the current test."""
        self.initial_offsets = end_offsets(cluster)
        if needs_snapshot:
            self._save()

    def _save(self) -> None:
        from blumfeld.control.client import ControlError

        with suppress(ControlError):  # `reset` then starts the cluster again
            self.cluster.snapshot(SNAPSHOT)

    @real_files()
    def read_state(self) -> Baseline | None:
        """Return the current topics and schemas, or None if the cluster cannot be asked."""
        from blumfeld.testing.isolation.baseline import Baseline

        with suppress(Exception):  # the test may not use Kafka at all, and its mocks can raise anything
            if self.cluster._is_serving:
                return Baseline(self.cluster.kafka)
        return None

    def evict_consumers(self) -> None:
        """Make the consumers of the deleted topics discard their positions."""
        topics, self.deleted_topics = sorted(self.deleted_topics), set()
        if topics:
            for found in self._call_brokers("state/evict", topics=topics):
                self.recreated_topics.update(found)
            self._wait_for_evicted()

    def _wait_for_evicted(self) -> None:
        """Wait until the evicted consumers have been notified. The brokers limit how long they expect each one."""
        from blumfeld.testing.helpers.polling import poll

        def are_notified() -> bool:
            statuses = self._call_brokers("state/evicted")
            notified = {member for status in statuses for member in status["notified"]}
            return all(notified.issuperset(status["expected"]) for status in statuses)

        poll(are_notified, _MAX_EVICTION_WAIT_S)

    def _call_brokers(self, endpoint: str, **arguments: Any) -> list[Any]:
        """Call a control endpoint on each broker that can respond, and return the responses."""
        from blumfeld.control.client import ControlError

        responses = []
        for node_id, broker in self.cluster.brokers.items():
            if broker.is_running:
                with suppress(ControlError):  # the broker is paused, or its control port is disabled
                    responses.append(self.cluster.control(node_id).call(endpoint, **arguments))
        return responses

    def reset(self) -> None:
        """Restore the shared cluster to its initial state from a snapshot.

        The restore can fail, for example because a restarted broker lost the snapshot. The cluster is then restarted
        without its data. A data directory that the user supplied is never deleted, so in that case a failed restore
        fails the test.
        """
        from blumfeld.control.client import ControlError
        from blumfeld.launch.cluster_control.snapshots import restore

        cluster = self.cluster.start()
        self.baseline = None
        self.deleted_topics, self.recreated_topics = set(), set()
        try:
            restore(cluster._controls(), SNAPSHOT)  # `Cluster.restore` would make an idle registry create its topic
        except ControlError as error:
            if not cluster._plan.is_temporary:
                pytest.fail(
                    f"cannot reset the cluster: {error}. The cluster cannot be recreated either, because that would "
                    "delete the data directory given with data=. Remove the data= argument, or use the kafka_cluster "
                    "fixture in tests that restart brokers",
                    pytrace=False,
                )
            client, cluster._kafka = cluster._kafka, None  # fixtures may hold the client, so it stays open
            process, cluster._registry_process = cluster._registry_process, None  # it holds the issued schema IDs
            cluster._close()
            cluster._kafka, cluster._registry_process = client, process
            cluster.start()
            self._save()
        else:
            self._wait_for_evicted()


class Isolation:
    """The pytest plugin that prepares the shared clusters for each test."""

    def __init__(self, config: pytest.Config) -> None:
        if (level := marks.default_isolation(config)) not in (marks.TOPICS, marks.RESET):
            raise pytest.UsageError(f"kafka_isolation: expected {marks.TOPICS} or {marks.RESET}, got {level!r}")
        self.clusters: dict[str, SharedCluster] = {}
        """The shared clusters by `marks.cluster_key`."""
        self._session_broker: Cluster | None = None

    def is_session_broker(self, cluster: Cluster) -> bool:
        """Return whether a cluster is the value of the `kafka_broker` fixture."""
        return cluster is self._session_broker

    def register(self, key: str, cluster: Cluster, request: pytest.FixtureRequest) -> None:
        """Register a cluster as shared between tests, and record its current state as the baseline.

        The cluster is unregistered when the fixture of `request` is torn down.
        """
        needs_snapshot = any(marks.isolation(item) == marks.RESET for item in request.session.items)
        self.clusters[key] = SharedCluster(cluster, needs_snapshot=needs_snapshot)
        request.addfinalizer(lambda: self.clusters.pop(key, None))

    @real_files()
    def prepare(self, item: pytest.Item) -> None:
        """Prepare the shared clusters for a test.

        Either the clusters are reset, or the state that earlier tests left in them is recorded. Their request logs are
        then cleared. Further calls for the same test do nothing.
        """
        if _LEFTOVERS in item.stash:
            return
        item.stash[_LEFTOVERS] = []
        mocks.import_kit()
        level = marks.isolation(item)
        if level not in (marks.TOPICS, marks.RESET):
            pytest.fail(f"isolation: expected {marks.TOPICS!r} or {marks.RESET!r}, got {level!r}", pytrace=False)
        own_key = marks.cluster_key(marks.cluster_arguments(item))
        for key, shared in self.clusters.items():
            if shared.is_used and level == marks.RESET and key in ("", own_key):
                with shared.cluster._loss.limited_to(()):
                    shared.reset()
                continue
            if key in ("", own_key):
                shared.evict_consumers()
            if shared.is_used and key == own_key:
                from blumfeld.testing.isolation.leaked_state import find_leftovers

                item.stash[_LEFTOVERS] = find_leftovers(shared.cluster, shared.initial_offsets)
        for shared in self.clusters.values():
            if shared.is_used and shared.cluster._logs_requests:
                shared.cluster.clear_requests()
            for broker in shared.cluster.brokers.values() if shared.is_used else ():
                broker._begin_test()

    def clusters_of(self, item: pytest.Item) -> list[SharedCluster]:
        """Return the session's broker and the cluster of a test's mark, if they have been started."""
        own_key = marks.cluster_key(marks.cluster_arguments(item))
        return [shared for key, shared in self.clusters.items() if key in ("", own_key)]

    def find(self, cluster: Cluster | None) -> SharedCluster | None:
        """Return the entry of a cluster, or None if it is not shared."""
        return next((shared for shared in self.clusters.values() if shared.cluster is cluster), None)

    def start_brokers(self, cluster: Cluster) -> None:
        """Bring back the brokers that a test stopped. Warn only if a fixture of a wider scope loses records."""
        shared = self.find(cluster)
        lasting = set().union(*shared.fixture_topics.values()) if shared else set()
        if shared and shared.baseline:
            lasting &= shared.baseline.topics  # an earlier reset or restart may have removed some
        with cluster._loss.limited_to(lasting):
            cluster.start()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        """Register the cluster of the `kafka_broker` fixture as shared between tests.

        This hook also sees a conftest's override of that fixture. A function-scoped override is not registered.
        """
        outcome = yield
        is_alias = getattr(fixturedef.func, "__module__", None) == short_names.__name__
        if outcome.excinfo is None and fixturedef.argname in ("kafka_broker", "blumfeld_broker") and not is_alias:
            module = sys.modules.get("blumfeld.testing.cluster")
            if module is not None and isinstance(outcome.get_result(), module.Cluster):
                self._session_broker = outcome.get_result()
                if fixturedef.scope != "function":
                    self.register("", outcome.get_result(), request)

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Prepare the clusters before pytest's own hook sets up the test's fixtures."""
        if not _SHARING_FIXTURES.isdisjoint(getattr(item, "fixturenames", ())):
            self.prepare(item)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
        """If a test has failed, show in its report the state that earlier tests left in the cluster."""
        outcome = yield
        if call.when == "teardown":
            for shared in self.clusters.values():
                shared.is_used = True
            if _LEFTOVERS in item.stash:
                del item.stash[_LEFTOVERS]  # another plugin may run the test again
        elif outcome.excinfo is None and outcome.get_result().failed and (lines := item.stash.get(_LEFTOVERS, [])):
            from blumfeld.checks.events import printable

            text = "\n".join([*map(printable, lines), _ADVICE])
            outcome.get_result().sections.append(("Kafka leftovers from earlier tests", text))
