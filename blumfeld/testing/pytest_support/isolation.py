"""Decide when `Cluster.isolation_steps` run for the clusters that pytest tests share.

A test owns what is created from before its first function-scoped fixture until after the teardown of the last one,
except during the setup of a fixture with a wider scope. That is cleaned up if the test requests `kafka`.

Invariants:
- A test causes no request until it requests one of the plugin's fixtures. It can do so at any time, so the periods that
  it owns are noted until then. The exception is the mode `records` with a broker that has started before the imports.
- Only a `Cluster` that this process started is reset. An external cluster is never registered here.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import pytest

from blumfeld.env.unpatched import real_files
from blumfeld.testing.helpers.owners import now_ms, owners
from blumfeld.testing.isolation import MODES, RECORDS, TOPICS
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed, Mode
from blumfeld.testing.pytest_support import marks, mocks, options, short_names
from blumfeld.testing.pytest_support.shared_broker import BUILTIN, SHARED_BROKER
from blumfeld.testing.pytest_support.unisolated_tests import note_unisolated_tests

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.cluster_state import ClusterState
    from blumfeld.testing.connection import Connection
    from blumfeld.testing.isolation.cluster_isolation import Isolation
    from blumfeld.testing.isolation.records_mode import RecordsMode
    from blumfeld.testing.kafka import Kafka
    from blumfeld.testing.pytest_support.summary import SummarySection

KEEP_OPTION: Final = "_keep_fixture_topics"
_SHARING_FIXTURES: Final = frozenset(
    prefix + suffix
    for prefix in (short_names.SHORT, short_names.LONG)
    for suffix in ("", "_broker", "_bootstrap_servers", "_clients", "_topic", "_registry")
)
_ADDRESS_FIXTURES: Final = ("kafka_bootstrap_servers", "blumfeld_bootstrap_servers")
_CLEANING_FIXTURES: Final = frozenset({"blumfeld", "blumfeld_registry", "blumfeld_topic"})


class _Test:
    """The state of one test, from its setup until the end of its teardown."""

    def __init__(self) -> None:
        self.is_prepared = False
        """Whether the test is known to use the shared clusters."""
        self.mode: object = TOPICS
        self.began_ms: int | None = None
        """The time of its first function-scoped fixture, or else of its call."""
        self.kafka: Kafka | None = None
        """The value of the `kafka` fixture, if it is connected to a shared cluster."""
        self.external: Callable[[], object] | None = None
        """The cleanup of an external cluster."""

    def owned_periods_ms(self) -> list[tuple[int, int]] | None:
        """Return the periods in which the test has owned what was created, or None if it has not begun."""
        return None if self.began_ms is None else owners.test_periods_ms(self.began_ms)


class SharedClusters:
    """The pytest plugin that isolates the tests that share a cluster."""

    def __init__(self, config: pytest.Config, notes: SummarySection) -> None:
        self._config = config
        self._notes = notes
        if (level := marks.default_isolation(config)) not in MODES:
            raise pytest.UsageError(f"kafka_isolation: expected topics, reset or records, got {level!r}")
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
        self._unclaimed: list[tuple[str, list[tuple[int, int]]]] = []
        """The latest tests that requested none of the fixtures with their periods, if there is such a broker."""
        self._external: RecordsMode | None = None
        """The mode `records` for an external cluster, once a test has used it."""
        self._session: Connection | None = None
        """The connection of `kafka_session`, if its cluster is external."""

    @property
    def states(self) -> list[ClusterState]:
        """The states of the shared clusters."""
        return [shared.state for shared in self._clusters.values()]

    @property
    def used_broker(self) -> Cluster | None:
        """The session's broker, if it has started and the current test is known to use the shared clusters."""
        shared = self._clusters.get("") if self._test.is_prepared else None
        return cast("Cluster", shared.cluster) if shared else None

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

    def used_clusters(self, item: pytest.Item) -> list[object]:
        """Return the shared clusters that the current test can have used."""
        return [shared.cluster for shared in self._clusters_of(item) if self._test.is_prepared or shared is self._early]

    @contextmanager
    def explaining_port_conflicts(self) -> Iterator[None]:
        """Replace the advice of a start that fails because a shared cluster has its port."""
        from blumfeld.launch.processes.broker import StartFailed

        try:
            yield
        except StartFailed as error:
            for key, shared in self._clusters.items():
                for broker in shared.state.brokers.values():
                    if broker.is_running and f"Port {broker.port} on " in str(error):
                        holder = "the cluster of another @pytest.mark.kafka" if key else "the shared broker"
                        raise StartFailed(
                            f"Port {broker.port} is in use by {holder}, which runs until the last test has ended. "
                            "Choose another port, or start every cluster on this port with the kafka_cluster fixture, "
                            "which stops it after its test"
                        ) from None
            raise

    def _mode(self, shared: Isolation) -> Mode:
        """Return the steps of the current test's mode. A test with an invalid mode has already failed."""
        return shared.modes.get(str(self._test.mode), shared.modes[TOPICS])

    def _modes_of(self, item: pytest.Item) -> list[Mode]:
        """Return the current test's steps for each cluster that it can use."""
        external = [self._external] if self._external and self._test.mode == RECORDS else []
        return [*map(self._mode, self._clusters_of(item)), *external]

    def _prepare_external(self, servers: str, add_cleanup: Callable[[Callable[[], None]], object]) -> None:
        """Begin the mode `records` for an external cluster. `add_cleanup` schedules its end."""
        from blumfeld.testing.isolation.records_mode import RecordsMode
        from blumfeld.testing.kafka import Kafka, connection_of

        def end() -> None:
            self._external = None
            kafka.close()

        kafka = Kafka(servers)
        self._external = RecordsMode(connection_of(kafka).view, lambda: nullcontext(connection_of(kafka)))
        if self._session:
            self._session.view = self._external.view
        add_cleanup(end)
        with _failing_test():
            self._external.prepare(Circumstances(follows_test=False))

    def attach_session(self, kafka: Kafka) -> None:
        """Make a client that of `kafka_session`, which sees the same records as `kafka`."""
        from blumfeld.testing.kafka import connection_of

        connection = connection_of(kafka)
        connection.session_start = self._external_start
        self._session = connection if connection.cluster is None else None
        if self._session and self._external:
            self._session.view = self._external.view

    def _external_start(self) -> AbstractContextManager[None]:
        is_outside_test = owners.is_in_fixture or self._test.began_ms is None
        return self._external.hiding_new_records() if self._external and is_outside_test else nullcontext()

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Prepare the clusters before pytest's own hook sets up the test's fixtures."""
        is_covered = self._early is not None and marks.isolation(item) == RECORDS
        has_session = "blumfeld_session" in short_names.requested(item, autouse=True)  # projects also use that name
        if is_covered or has_session or not _SHARING_FIXTURES.isdisjoint(getattr(item, "fixturenames", ())):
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
            pytest.fail(f"isolation: expected 'topics', 'reset' or 'records', got {test.mode!r}", pytrace=False)
        unclaimed_ms = self._take_unclaimed_periods()
        owned_ms = test.owned_periods_ms()
        own = self._clusters.get(marks.cluster_key(marks.cluster_arguments(item)))
        for shared in self._clusters_of(item):
            circumstances = Circumstances(
                follows_test=shared in self._used,
                is_own=shared is own,
                owned_ms=owned_ms,
                unclaimed_ms=unclaimed_ms if shared is self._early else (),
            )
            with _failing_test():
                self._mode(shared).prepare(circumstances)
        if test.mode == RECORDS and self._external:
            with _failing_test():
                self._external.prepare(Circumstances(follows_test=True, owned_ms=owned_ms))
        elif test.mode == RECORDS and self._config.option.blumfeld != BUILTIN:
            self._prepare_external(self._config.option.blumfeld, self._config.add_cleanup)
        for shared in self._used.intersection(self._clusters.values()):
            shared.clear_logs()

    def _take_unclaimed_periods(self) -> list[tuple[int, int]]:
        tests, self._unclaimed = self._unclaimed, []
        if self._early:
            note_unisolated_tests(cast("Cluster", self._early.cluster), tests, self._notes)
        return [period for _, periods in tests for period in periods]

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
        if self._test.began_ms is None:
            self._test.began_ms = now_ms()
            item.addfinalizer(partial(self._clean_up, item))  # the first finalizer runs last
        for mode in self._modes_of(item) if self._test.is_prepared else ():
            mode.begin_test()

    @contextmanager
    def _wider_fixture(self, request: pytest.FixtureRequest) -> Iterator[None]:
        test = self._test
        earlier = set(self._clusters.values())
        for shared in earlier if test.is_prepared else ():
            shared.begin_lasting()
        external = self._external if test.is_prepared else None
        if external:
            external.begin_lasting()
        yield
        if external:
            external.end_lasting()
        for shared in self._clusters.values():
            if test.is_prepared or shared not in earlier:
                shared.end_lasting()
                request.addfinalizer(partial(shared.release, owners.fixture))
                if test.is_prepared and test.began_ms is not None and not owners.is_in_nested_fixture:
                    self._mode(shared).begin_test()  # the fixture may have started the cluster

    def _note_broker(self, fixturedef: Any, request: pytest.FixtureRequest, outcome: Any) -> None:
        is_alias = getattr(fixturedef.func, "__module__", None) == short_names.__name__
        if outcome.excinfo is None and fixturedef.argname in ("kafka_broker", "blumfeld_broker") and not is_alias:
            module = sys.modules.get("blumfeld.testing.cluster")
            if module is not None and isinstance(outcome.get_result(), module.Cluster):
                self.session_broker = outcome.get_result()
                if fixturedef.scope != "function":
                    self.register("", outcome.get_result(), request)
        if outcome.excinfo is None and fixturedef.argname in _ADDRESS_FIXTURES and fixturedef.scope == "session":
            self._note_address(outcome.get_result(), request)

    def _note_address(self, servers: object, request: pytest.FixtureRequest) -> None:
        """Begin the mode `records` for a project's override of the address, before other fixtures write to it."""
        is_shared = self.session_broker is not None and servers == self.session_broker.bootstrap_servers
        if self._test.mode == RECORDS and isinstance(servers, str) and not is_shared and self._external is None:
            try:
                self._prepare_external(servers, request.addfinalizer)
            except pytest.fail.Exception:
                self._external = None  # only the `kafka` fixture needs that cluster, and it reports the error

    @contextmanager
    def using(self, kafka: Kafka, cluster: Cluster | None) -> Iterator[None]:
        """Clean up through the client of the `kafka` fixture. The block lasts as long as that fixture."""
        from blumfeld.testing.isolation.baseline import Baseline
        from blumfeld.testing.kafka import connection_of

        _attach(kafka, cluster)
        # A project can override the client's address with that of another cluster.
        if self._test.mode == RECORDS and (cluster is None or kafka.bootstrap_servers != cluster.bootstrap_servers):
            if self._external is None:  # an earlier test in another mode has set up the address
                self._prepare_external(kafka.bootstrap_servers, self._config.add_cleanup)
            assert self._external is not None
            connection_of(kafka).view = self._external.view
            self._external.begin_test()
            yield
            return
        if cluster is None:
            connection_of(kafka).view.hides = False
            self._test.external = partial(Baseline(kafka).restore, kafka)
            yield
            return
        isolation = cluster.isolation_steps
        self._mode(isolation).use(kafka, keeps_existing=self._keeps_fixture_topics)
        if isolation in self._clusters.values():
            self._test.kafka = kafka
            yield
            owners.is_recovering |= not isolation.state.is_serving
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
        early = self._mode(self._early) if self._early else None
        for mode in self._modes_of(item):
            if (
                test.kafka
                or test.mode == RECORDS
                or (not self._keeps_fixture_topics if is_requested else mode is early)
            ):
                mode.clean_up()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, Any, None]:
        """End the test."""
        yield
        self._used = set(self._clusters.values())
        modes = {self._mode(shared): shared is self._early for shared in self._used}
        if self._external:
            modes[self._external] = False
        test, self._test = self._test, _Test()
        if self._early and not test.is_prepared:
            self._unclaimed.append((item.nodeid, test.owned_periods_ms() or []))
        if nextitem is None:
            self._take_unclaimed_periods()
        for mode, is_open_to_all in modes.items() if test.is_prepared else ():
            mode.end_test(is_open_to_all=is_open_to_all)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, None]:
        """If a test has failed, show in its report how earlier tests may have caused that."""
        outcome = yield
        if outcome.excinfo is not None or not outcome.get_result().failed or not self._test.is_prepared:
            return
        for mode in self._modes_of(item):
            outcome.get_result().sections += mode.explain_failure()


@contextmanager
def _failing_test() -> Iterator[None]:
    try:
        yield
    except IsolationFailed as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


def _attach(kafka: Kafka, cluster: Cluster | None) -> None:
    """Prepare a shared client for a new test. `cluster` is None if the client's cluster is external."""
    from blumfeld.testing.kafka import attach, connection_of

    state = cluster.isolation_steps.state if cluster else None
    attach(kafka, cluster, state)
    kafka.registry = state.own_registry if state else None
    connection_of(kafka).read_topics.clear()
    connection_of(kafka).written_topics.clear()
    if state and kafka.registry:
        state.refresh_registry()
