"""Decide when `Cluster.isolation_steps` run for the clusters that pytest tests share.

A test owns what is created from before its first function-scoped fixture until after the teardown of the last one,
except during the setup of a fixture with a wider scope. That is cleaned up if the test requests `kafka`.

Invariants:
- A test causes no request until it requests one of the plugin's fixtures. It can do so at any time, so the periods that
  it owns are noted until then.
- Only a `Cluster` that this process started is reset. An external cluster is never registered here.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import pytest

from blumfeld.env.unpatched import real_files, wall_time
from blumfeld.testing.isolation import MODES, TOPICS
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed, Mode
from blumfeld.testing.pytest_support import marks, mocks, options, short_names
from blumfeld.testing.pytest_support.shared_broker import SHARED_BROKER

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.isolation.cluster_isolation import Isolation
    from blumfeld.testing.kafka import Kafka

KEEP_OPTION: Final = "_keep_fixture_topics"
_MODE_NAMES: Final = " or ".join(MODES)
_SHARING_FIXTURES: Final = frozenset(
    prefix + suffix
    for prefix in (short_names.SHORT, short_names.LONG)
    for suffix in ("", "_broker", "_bootstrap_servers", "_clients", "_topic", "_registry")
)
_CLEANING_FIXTURES: Final = frozenset({"blumfeld", "blumfeld_registry", "blumfeld_topic"})


class _Test:
    """The state of one test, from its setup until the end of its teardown."""

    def __init__(self) -> None:
        self.is_prepared = False
        """Whether the test is known to use the shared clusters."""
        self.mode: object = TOPICS
        self.has_begun = False
        self.owned_since_ms: int | None = None
        self.owned_periods_ms: list[tuple[int, int]] = []
        self.kafka: Kafka | None = None
        """The value of the `kafka` fixture, if it is connected to a shared cluster."""
        self.external: Callable[[], object] | None = None
        """The cleanup of an external cluster."""

    def set_owner(self, *, is_test: bool) -> None:
        """Note whether the test owns what is created from now on."""
        now_ms = int(wall_time() * 1000)
        if self.owned_since_ms is not None:
            self.owned_periods_ms.append((self.owned_since_ms, now_ms))
        self.owned_since_ms = now_ms if is_test else None


class SharedClusters:
    """The pytest plugin that isolates the tests that share a cluster."""

    def __init__(self, config: pytest.Config) -> None:
        if (level := marks.default_isolation(config)) not in MODES:
            raise pytest.UsageError(f"kafka_isolation: expected {_MODE_NAMES}, got {level!r}")
        try:
            self._keeps_fixture_topics = any(options.ini_values(config, KEEP_OPTION))
        except (TypeError, ValueError, pytest.UsageError) as error:
            raise pytest.UsageError(f"kafka{KEEP_OPTION}: expected true or false: {error}") from None
        self._clusters: dict[str, Isolation] = {}
        """The shared clusters by `marks.cluster_key`."""
        self._used: set[Isolation] = set()
        self.session_broker: Cluster | None = None
        """The value of the `kafka_broker` fixture."""
        self._test = _Test()
        self._early: Isolation | None = None
        """The broker that `blumfeld_env` has started. Any test can use it, through the service."""
        self._unclaimed_periods_ms: list[tuple[int, int]] = []
        """The periods of the latest tests that requested none of the fixtures, if there is such a broker."""

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Share the broker of `blumfeld_env`. What the service has created at import is part of its initial state."""
        if (cluster := session.config.stash[SHARED_BROKER].running) and session.items:
            self._early = self._share("", cluster, session)

    def register(self, key: str, cluster: Cluster, request: pytest.FixtureRequest) -> None:
        """Share a cluster between tests, until the fixture of `request` is torn down."""
        if cluster.isolation_steps is not self._early:
            self._share(key, cluster, request.session)
            request.addfinalizer(lambda: self._clusters.pop(key, None))

    def _share(self, key: str, cluster: Cluster, session: pytest.Session) -> Isolation:
        shared = self._clusters[key] = cluster.isolation_steps
        shared.share([marks.isolation(item) for item in session.items])
        return shared

    def _clusters_of(self, item: pytest.Item) -> list[Isolation]:
        """Return the session's broker and the cluster of a test's mark, if they have been started."""
        own_key = marks.cluster_key(marks.cluster_arguments(item))
        return [shared for key, shared in self._clusters.items() if key in ("", own_key)]

    def _mode(self, shared: Isolation) -> Mode:
        """Return the steps of the current test's mode. A test with an invalid mode has already failed."""
        return shared.modes.get(str(self._test.mode), shared.modes[TOPICS])

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Prepare the clusters before pytest's own hook sets up the test's fixtures."""
        if not _SHARING_FIXTURES.isdisjoint(getattr(item, "fixturenames", ())):
            self.prepare(item)

    @real_files()
    def prepare(self, item: pytest.Item) -> None:
        """Reset the shared clusters for a test, or record the state that earlier tests left in them.

        Further calls for the same test do nothing.
        """
        test = self._test
        if test.is_prepared:
            return
        test.is_prepared, test.mode = True, marks.isolation(item)
        mocks.import_kit()
        if test.mode not in MODES:
            pytest.fail(f"isolation: expected {' or '.join(map(repr, MODES))}, got {test.mode!r}", pytrace=False)
        unclaimed_ms, self._unclaimed_periods_ms = self._unclaimed_periods_ms, []
        test.set_owner(is_test=test.owned_since_ms is not None)  # ends the current period
        own = self._clusters.get(marks.cluster_key(marks.cluster_arguments(item)))
        for shared in self._clusters_of(item):
            circumstances = Circumstances(
                follows_test=shared in self._used,
                is_own=shared is own,
                is_open_to_all=shared is self._early,
                owned_ms=test.owned_periods_ms if test.has_begun else None,
                unclaimed_ms=unclaimed_ms if shared is self._early else (),
            )
            try:
                self._mode(shared).prepare(circumstances)
            except IsolationFailed as error:
                raise pytest.fail.Exception(str(error), pytrace=False) from None
        for shared in self._used.intersection(self._clusters.values()):
            shared.clear_logs()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        """Attribute what a fixture creates to the test, or to the fixture if it has a wider scope.

        This hook also sees a conftest's override of `kafka_broker`. A function-scoped override is not shared.
        """
        if isinstance(request.node, pytest.Item):
            self._begin(request.node)
            self._note_broker(fixturedef, request, (yield))
        else:
            with self._wider_fixture(request):
                self._note_broker(fixturedef, request, (yield))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        self._begin(item)

    def _begin(self, item: pytest.Item) -> None:
        if not self._test.has_begun:
            self._test.has_begun = True
            self._test.set_owner(is_test=True)
            item.addfinalizer(partial(self._clean_up, item))  # the first finalizer runs last
        for shared in self._clusters_of(item) if self._test.is_prepared else ():
            self._mode(shared).begin_test()

    @contextmanager
    def _wider_fixture(self, request: pytest.FixtureRequest) -> Iterator[None]:
        test, was_owner = self._test, self._test.owned_since_ms is not None
        earlier = set(self._clusters.values())
        test.set_owner(is_test=False)
        for shared in earlier if test.is_prepared else ():
            shared.begin_lasting(request)
        yield
        for shared in self._clusters.values():
            if test.is_prepared or shared not in earlier:
                shared.end_lasting(request)
                request.addfinalizer(partial(shared.release, request))
                if test.is_prepared and was_owner:
                    self._mode(shared).begin_test()  # the fixture may have started the cluster
        test.set_owner(is_test=was_owner)

    def _note_broker(self, fixturedef: Any, request: pytest.FixtureRequest, outcome: Any) -> None:
        is_alias = getattr(fixturedef.func, "__module__", None) == short_names.__name__
        if outcome.excinfo is None and fixturedef.argname in ("kafka_broker", "blumfeld_broker") and not is_alias:
            module = sys.modules.get("blumfeld.testing.cluster")
            if module is not None and isinstance(outcome.get_result(), module.Cluster):
                self.session_broker = outcome.get_result()
                if fixturedef.scope != "function":
                    self.register("", outcome.get_result(), request)

    @contextmanager
    def using(self, kafka: Kafka, cluster: Cluster | None) -> Iterator[None]:
        """Clean up through the client of the `kafka` fixture. The block lasts as long as that fixture."""
        from blumfeld.testing.isolation.baseline import Baseline

        _attach(kafka, cluster)
        if cluster is None:
            self._test.external = partial(Baseline(kafka).restore, kafka)
            yield
            return
        isolation = cluster.isolation_steps
        self._mode(isolation).use(kafka, keeps_existing=self._keeps_fixture_topics)
        if isolation in self._clusters.values():
            self._test.kafka = kafka
            yield
            isolation.start_brokers()  # the remaining fixtures may need them for their teardown
        else:  # a conftest's cluster, which may stop before the other fixtures are torn down
            yield
            self._mode(isolation).clean_up()
            self._mode(isolation).end_test(is_open_to_all=False)

    def _clean_up(self, item: pytest.Item) -> None:
        test = self._test
        if not test.is_prepared:
            return
        if "" in self._clusters and marks.selects_cluster(item):
            from blumfeld.testing.pytest_support.wrong_cluster import warn_about_wrong_cluster

            warn_about_wrong_cluster(item, cast("Cluster", self._clusters[""].cluster), test.kafka)
        if test.external:
            test.external()
            return
        # If an earlier fixture failed, `kafka` was requested but not set up.
        is_requested = bool(_CLEANING_FIXTURES & short_names.requested(item, autouse=True))
        for shared in self._clusters_of(item):
            if test.kafka or (not self._keeps_fixture_topics if is_requested else shared is self._early):
                self._mode(shared).clean_up()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self) -> Generator[None, Any, None]:
        """End the test."""
        yield
        self._used = set(self._clusters.values())
        modes = {shared: self._mode(shared) for shared in self._used}
        test, self._test = self._test, _Test()
        if self._early and not test.is_prepared:
            test.set_owner(is_test=False)
            self._unclaimed_periods_ms += test.owned_periods_ms
        for shared, mode in modes.items() if test.is_prepared else ():
            mode.end_test(is_open_to_all=shared is self._early)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, None]:
        """If a test has failed, show in its report how earlier tests may have caused that."""
        outcome = yield
        if outcome.excinfo is not None or not outcome.get_result().failed or not self._test.is_prepared:
            return
        for shared in self._clusters_of(item):
            outcome.get_result().sections += self._mode(shared).explain_failure()


def _attach(kafka: Kafka, cluster: Cluster | None) -> None:
    """Prepare a shared client for a new test. `cluster` is None if the client's cluster is external."""
    from blumfeld.testing.kafka import attach, connection_of

    state = cluster.isolation_steps.state if cluster else None
    attach(kafka, cluster, state)
    kafka.registry = state.own_registry if state else None
    connection_of(kafka).read_topics.clear()
    if state and kafka.registry:
        state.refresh_registry()
