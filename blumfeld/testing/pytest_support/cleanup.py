"""Delete the topics and schemas of a test that requests `kafka`, whatever the order of its fixtures.

A test owns what is created from before its first function-scoped fixture until after the teardown of the last one,
except during the setup of a fixture with a wider scope. A test can request `kafka` at any time, so the baseline is
recorded for every test that might. Only clusters that are already running are asked.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import pytest

from blumfeld.testing.pytest_support import marks, short_names

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.isolation.baseline import Baseline
    from blumfeld.testing.kafka import Kafka
    from blumfeld.testing.pytest_support.isolation import Isolation, SharedCluster

_CLEANING_FIXTURES: Final = frozenset({"blumfeld", "blumfeld_registry", "blumfeld_topic"})


class Cleanup:
    """The pytest plugin that cleans up after each test."""

    def __init__(self, isolation: Isolation) -> None:
        self._isolation = isolation
        self._item: pytest.Item | None = None
        self._kafka: Kafka | None = None
        """The value of the test's `kafka` fixture, if it is connected to a shared or external cluster."""
        self._external: Baseline | None = None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        """Attribute what a fixture creates to the test, or to the fixture if it has a wider scope."""
        if isinstance(request.node, pytest.Item):
            self._begin(request.node)
            yield
            return
        states = {shared: shared.read_state() for shared in self._isolation.clusters.values()}
        yield
        for shared in self._isolation.clusters.values():
            if (after := shared.read_state()) is None:
                continue
            before = states.get(shared)
            shared.fixture_topics[request] = after.topics - set(before.topics if before else shared.initial_offsets)
            request.addfinalizer(partial(shared.fixture_topics.pop, request))
            if before and shared.baseline:
                shared.baseline.extend(before, after)
            elif self._item is not None:
                shared.baseline = after

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        self._begin(item)

    def _begin(self, item: pytest.Item) -> None:
        """Record the baselines that are still missing."""
        if "request" not in getattr(item, "fixturenames", ()):  # this plugin's fixtures and dynamic requests need it
            return
        if self._item is not item:
            self._item = item
            item.addfinalizer(partial(self._finish, item))  # the first finalizer runs last
        for shared in self._isolation.clusters_of(item):
            shared.baseline = shared.baseline or shared.read_state()

    @contextmanager
    def using(self, kafka: Kafka, cluster: Cluster | None) -> Iterator[None]:
        """Clean up through the client of the `kafka` fixture. The block lasts as long as that fixture."""
        from blumfeld.testing.isolation.baseline import Baseline

        kafka._read_topics.clear()
        shared = self._isolation.find(cluster)
        if cluster is None:
            self._kafka, self._external = kafka, Baseline(kafka)
            yield
        elif shared is None:  # a conftest's cluster, which may stop before the other fixtures are torn down
            baseline = Baseline(kafka)
            yield
            self._isolation.start_brokers(cluster)
            baseline.restore(kafka)
        else:
            self._kafka = kafka
            if shared.baseline is None or kafka.bootstrap_servers != cluster.bootstrap_servers:
                shared.baseline = Baseline(kafka)  # a conftest may override the address with that of another cluster
            yield
            self._isolation.start_brokers(cluster)  # the remaining fixtures may need them for their teardown

    def _finish(self, item: pytest.Item) -> None:
        try:
            if "" in self._isolation.clusters and marks.selects_cluster(item):
                from blumfeld.testing.pytest_support.wrong_cluster import warn_about_wrong_cluster

                warn_about_wrong_cluster(item, self._isolation.clusters[""].cluster, self._kafka)
            if self._kafka and self._external:
                self._external.restore(self._kafka)
            # If an earlier fixture failed, `kafka` was requested but not set up.
            elif self._kafka or _CLEANING_FIXTURES & short_names.requested(item, autouse=True):
                for shared in self._isolation.clusters_of(item):
                    self._restore(shared)
        finally:
            self._item = self._kafka = self._external = None
            for shared in self._isolation.clusters.values():
                shared.baseline = None

    def _restore(self, shared: SharedCluster) -> None:
        if shared.baseline is None:
            return
        cluster = shared.cluster
        self._isolation.start_brokers(cluster)
        shared.baseline.topics -= shared.recreated_topics
        shared.recreated_topics = set()
        if self._kafka and self._kafka._controlled is cluster:
            shared.deleted_topics |= shared.baseline.restore(self._kafka)
        else:
            with cluster.kafka.with_timeout(timeout_s=cluster._timeout_s) as kafka:  # a test can close `cluster.kafka`
                shared.deleted_topics |= shared.baseline.restore(kafka)
