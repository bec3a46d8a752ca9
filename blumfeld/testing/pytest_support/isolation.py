"""Isolate pytest tests that share a cluster, or report the state that leaked between them.

With `kafka_isolation = reset`, a snapshot is taken just after the cluster starts, and is restored before each test.
With any other setting, the state that earlier tests left in the cluster is recorded before each test and shown if the
test fails.

Invariant: only a `Cluster` that this process started is reset. An external cluster is never registered here.
"""

from __future__ import annotations

import sys
from collections.abc import Generator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.pytest_support import marks, short_names

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster

SNAPSHOT: Final = "pytest-baseline"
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


class _SharedCluster:
    """A cluster that outlives a test, and its initial state."""

    def __init__(self, cluster: Cluster, *, needs_snapshot: bool) -> None:
        from blumfeld.testing.pytest_support.leaked_state import end_offsets

        self.cluster = cluster
        self.is_used = False
        self.initial_offsets = end_offsets(cluster)
        if needs_snapshot:
            self._save()

    def _save(self) -> None:
        from blumfeld.launch.cluster_control.client import ControlError

        with suppress(ControlError):  # `reset` then starts the cluster again
            self.cluster.snapshot(SNAPSHOT)

    def reset(self) -> None:
        """Restore the shared cluster to its initial state from a snapshot.

        The restore can fail, for example because a restarted broker lost the snapshot. The cluster is then restarted
        without its data. A data directory that the user supplied is never deleted, so in that case a failed restore
        fails the test.
        """
        from blumfeld.launch.cluster_control.client import ControlError
        from blumfeld.launch.cluster_control.snapshots import restore

        cluster = self.cluster.start()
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
            process, cluster._registry_process = cluster._registry_process, None  # it remembers the highest schema ID
            cluster.stop()
            cluster._kafka, cluster._registry_process = client, process
            cluster.start()
            self._save()


class Isolation:
    """The pytest plugin that prepares the shared clusters for each test."""

    def __init__(self, config: pytest.Config) -> None:
        if (level := marks.default_isolation(config)) not in (marks.TOPICS, marks.RESET):
            raise pytest.UsageError(f"kafka_isolation: expected {marks.TOPICS} or {marks.RESET}, got {level!r}")
        self._clusters: dict[str, _SharedCluster] = {}
        self._session_broker: Cluster | None = None

    def is_session_broker(self, cluster: Cluster) -> bool:
        """Return whether a cluster is the value of the `kafka_broker` fixture."""
        return cluster is self._session_broker

    def register(self, key: str, cluster: Cluster, request: pytest.FixtureRequest) -> None:
        """Register a cluster as shared between tests, and record its current state as the baseline.

        The cluster is unregistered when the fixture of `request` is torn down.
        """
        needs_snapshot = any(marks.isolation(item) == marks.RESET for item in request.session.items)
        self._clusters[key] = _SharedCluster(cluster, needs_snapshot=needs_snapshot)
        request.addfinalizer(lambda: self._clusters.pop(key, None))

    def prepare(self, item: pytest.Item) -> None:
        """Prepare the shared clusters for a test.

        Either the clusters are reset, or the state that earlier tests left in them is recorded. Further calls for the
        same test do nothing.
        """
        if _LEFTOVERS in item.stash:
            return
        item.stash[_LEFTOVERS] = []
        level = marks.isolation(item)
        if level not in (marks.TOPICS, marks.RESET):
            pytest.fail(f"isolation: expected {marks.TOPICS!r} or {marks.RESET!r}, got {level!r}", pytrace=False)
        own_key = marks.cluster_key(marks.cluster_arguments(item))
        for key, shared in self._clusters.items():
            if shared.is_used and level == marks.RESET and key in ("", own_key):
                shared.reset()
            elif shared.is_used and key == own_key:
                from blumfeld.testing.pytest_support.leaked_state import find_leftovers

                item.stash[_LEFTOVERS] = find_leftovers(shared.cluster, shared.initial_offsets)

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
            for shared in self._clusters.values():
                shared.is_used = True
            if _LEFTOVERS in item.stash:
                del item.stash[_LEFTOVERS]  # another plugin may run the test again
        elif outcome.excinfo is None and outcome.get_result().failed and (lines := item.stash.get(_LEFTOVERS, [])):
            outcome.get_result().sections.append(("Kafka leftovers from earlier tests", "\n".join([*lines, _ADVICE])))
