"""Start the broker that tests share, and give its address to the service through the variables of `blumfeld_env`.

Those variables are set before pytest imports any conftest, because many services read them at import. The main process
of pytest-xdist imports conftests too, so it has a broker of its own, like each worker.

Invariant: with `blumfeld_env`, a run in which a fixture and the variables name different brokers ends with a usage
error. Otherwise an assertion that nothing was produced would pass for a broken service.
"""

from __future__ import annotations

import argparse
import inspect
import os
import warnings
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import pytest

from blumfeld.config.listeners import format_host
from blumfeld.testing.pytest_support import broker_options, marks, options, short_names
from blumfeld.testing.pytest_support.summary import SummarySection

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.registry import SchemaRegistry

BUILTIN: Final = "builtin"
ENV: Final = "blumfeld_env"
BROKER: Final = "blumfeld_broker"
INI_OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "_env": {
        "type": "linelist",
        "help": (
            "The variables that get the shared broker's address before any conftest is imported, as NAME or "
            "NAME=VALUE. A value can contain {bootstrap_servers}, {host}, {port} and {registry}."
        ),
    },
    "_broker": {
        "type": "linelist",
        "help": (
            "The `Cluster` arguments and broker properties of the shared broker, as NAME=VALUE. With start=early, it "
            "starts before any conftest is imported."
        ),
    },
}
"""These options have no short names, because they are read before a conftest can claim such a name."""
SHARED_BROKER: Final = pytest.StashKey["SharedBroker"]()
_FIXTURES_WITH_ADDRESS: Final = frozenset(
    prefix + suffix for prefix in marks.MARKS for suffix in ("", "_broker", "_bootstrap_servers", "_clients")
)


@contextmanager
def _usage_errors(option: str) -> Iterator[None]:
    try:
        yield
    except (OSError, TypeError, ValueError) as error:
        raise pytest.UsageError(f"{option}: {error}") from None


class SharedBroker:
    """The pytest plugin that applies `blumfeld_env` and `blumfeld_broker`.

    Attributes:
        arguments: The `Cluster` arguments of the shared broker.
        running: The shared broker, if `blumfeld_env` or `start=early` has started it.
        variables: The values that `blumfeld_env` has set.
    """

    def __init__(self, config: pytest.Config) -> None:
        with _usage_errors(ENV):
            self._templates = broker_options.parse_variables(config.getini(ENV))
        with _usage_errors(BROKER):
            directory = config.inipath.parent if config.inipath else config.rootpath
            self.arguments = broker_options.parse_cluster_arguments(config.getini(BROKER), directory)
            start = self.arguments.pop("start", None)
            if start not in (None, "early"):
                raise ValueError(f"start: expected early, which starts the broker before the imports, got {start!r}")
        self._starts_early = start is not None
        self._has_run_early = False
        self.running: Cluster | None = None
        self.variables: dict[str, str] = {}
        self._config = config
        self._chosen: tuple[str, str | None] = (BUILTIN, None)
        """The values of `--kafka` and `--kafka-registry` for which the variables were set."""
        self._servers: str | None = None
        """The address that the fixtures must have, or None if any is right."""
        self._start_warnings: list[str] = []
        self._changed_variables: str | None = None
        self._fixture_error: str | None = None
        self._errors: SummarySection

    def set_variables(self, args: Sequence[str]) -> None:
        """Set the variables of `blumfeld_env`. Start the shared broker, unless `args` name an external cluster."""
        self._has_run_early = True
        if not self._templates:
            if self._starts_early and _chosen_servers(args)[0] == BUILTIN:
                self.running = self._start_early(has_registry=False)
                self._servers = self.running.bootstrap_servers
            return
        self._chosen = servers, registry = _chosen_servers(args)
        needs_registry = broker_options.needs_registry(self._templates)
        if servers == BUILTIN:
            self.running = self._start_early(has_registry=needs_registry and not registry)
            servers = self.running.bootstrap_servers
            if needs_registry and not registry:
                registry = _url_with_credentials(self.running.registry.url, self.running.registry.user_info)
        elif needs_registry and not (registry := registry or os.environ.get("SCHEMA_REGISTRY_URL")):
            raise pytest.UsageError(
                f"{ENV}: {{registry}} has no value for the external cluster given by --kafka: add --kafka-registry URL"
            )
        self._servers = servers
        with _usage_errors("--kafka"):
            self.variables = self._fill(servers, registry or "")
        patch = pytest.MonkeyPatch()
        self._config.add_cleanup(patch.undo)
        for name, value in self.variables.items():
            patch.setenv(name, value)

    def _fill(self, servers: str, registry: str) -> dict[str, str]:
        from blumfeld.client.cluster import parse_servers

        host, port = parse_servers(servers)[0]
        values = {
            broker_options.SERVERS: servers,
            "host": format_host(host),
            "port": str(port),
            broker_options.REGISTRY: registry,
        }
        return {name: broker_options.fill(template, values) for name, template in self._templates.items()}

    def variables_for(self, servers: str, registry: SchemaRegistry | None) -> dict[str, str]:
        """Return the variables of `blumfeld_env` for a program of any cluster."""
        if not self._templates or servers == self._servers:
            return self.variables
        return self._fill(servers, _url_with_credentials(registry.url, registry.user_info) if registry else "")

    def _start_early(self, *, has_registry: bool) -> Cluster:
        from blumfeld.launch.processes.broker import StartFailed
        from blumfeld.testing.environment import service_variables

        if has_registry and not self.arguments.setdefault("registry", True):
            raise pytest.UsageError(f"{ENV}: {{registry}} has no value, because {BROKER} has registry=false: remove it")
        stack = ExitStack()
        self._config.add_cleanup(stack.close)
        service_variables.update(self._templates)
        stack.callback(service_variables.difference_update, self._templates)
        with warnings.catch_warnings(record=True) as caught:  # pytest does not collect warnings yet
            try:
                cluster = stack.enter_context(self._create())
            except StartFailed as error:
                raise pytest.UsageError(
                    f"{ENV if self._templates else BROKER}: the shared broker did not start: {error}"
                ) from None
        self._start_warnings += [str(warning.message) for warning in caught]
        return cluster

    def _create(self) -> Cluster:
        from blumfeld.testing.cluster import Cluster

        with _usage_errors(BROKER):
            known = inspect.signature(Cluster).parameters
            if unknown := sorted(self.arguments.keys() - known.keys()):
                raise ValueError(
                    f"unknown name {unknown[0]}: expected a broker property, or one of {', '.join([*known, 'start'])}"
                )
            cluster = Cluster(**{"requests": True, **self.arguments})
        cluster.isolation_steps.keeps_schema_ids = True  # before `start`, which may start the registry
        return cluster

    @contextmanager
    def started(self) -> Iterator[Cluster]:
        """Yield the shared broker. Unless `blumfeld_env` has started it, it runs only during the block."""
        if self.running is not None:
            yield self.running
            return
        with self._create() as cluster:
            if self.arguments:
                self._servers = cluster.bootstrap_servers
            yield cluster

    def configure(self, notes: SummarySection) -> None:
        """Check the options against the parsed command line, and begin to check the fixtures."""
        config = self._config
        if not self._templates and not self.arguments and not self._starts_early:
            return
        if (self._templates or self._starts_early) and not self._has_run_early:
            raise pytest.UsageError(
                f"{ENV if self._templates else 'start=early'} needs the plugin before the conftests, but a conftest "
                "loads it: add `-p blumfeld.testing.plugin` to addopts"
            )
        if self._templates and self._chosen != (config.option.blumfeld, config.option.blumfeld_registry):
            raise pytest.UsageError(
                f"{ENV} cannot tell which cluster to use, because the project has its own --kafka or --kafka-registry "
                f"option: add --blumfeld={BUILTIN} or --blumfeld=HOST:PORT"
            )
        if config.option.blumfeld == BUILTIN:
            self._check_arguments()
        if problem := self._find_changed_variables():
            raise pytest.UsageError(problem)
        for text in self._start_warnings:
            notes.add_once(text)
        self._errors = SummarySection(config, "blumfeld_usage_errors", "Kafka usage errors")
        config.pluginmanager.register(self, "blumfeld-shared-broker")

    def _check_arguments(self) -> None:
        fixed = [name for name in ("data", "port", "ports") if self.arguments.get(name)]
        if fixed and getattr(self._config.option, "numprocesses", None):
            raise pytest.UsageError(f"{BROKER}: pytest-xdist workers cannot share {fixed[0]}: remove it, or add -n 0")
        if self.running is None:
            self._create()  # validates the arguments, and starts nothing
        self._start_warnings += marks.unknown_property_warnings(self.arguments, BROKER)

    def _find_changed_variables(self) -> str | None:
        changed = [name for name, value in self.variables.items() if os.environ.get(name) != value]
        if not changed:
            return None
        return (
            f"{ENV} set {', '.join(changed)}, but a conftest, a plugin or an imported module replaced the value, so "
            "the service could use another broker than the fixtures. Remove that assignment, or make it a default, "
            "as os.environ.setdefault() and load_dotenv(override=False) do"
        )

    def find_redirected_variables(self) -> list[str]:
        """Return the variables of `blumfeld_env` that should name the shared broker, and no longer have its port."""
        port = (self._servers or "").partition(",")[0].rpartition(":")[2]
        return [
            name for name, value in self.variables.items() if port in value and port not in os.environ.get(name, "")
        ]

    def pytest_collection_finish(self) -> None:
        """Check the variables again, now that the test modules have imported the service."""
        self._changed_variables = self._find_changed_variables()
        if self._changed_variables and not hasattr(self._config, "workerinput"):  # a worker reports through its tests
            raise pytest.UsageError(self._changed_variables)

    @pytest.hookimpl(specname="pytest_runtest_setup", tryfirst=True)
    def pytest_runtest_setup_before_fixtures(self) -> None:
        self._fixture_error = None
        if self._changed_variables:
            self._errors.add_once(self._changed_variables)
            pytest.fail(self._changed_variables, pytrace=False)

    @pytest.hookimpl(specname="pytest_runtest_setup", trylast=True)
    def pytest_runtest_setup_after_fixtures(self) -> None:
        if self._fixture_error:
            pytest.fail(self._fixture_error, pytrace=False)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        """Compare the address of each of the plugin's fixtures, or of its override, with that of the shared broker."""
        outcome = yield
        name = fixturedef.argname
        if outcome.excinfo is not None or name not in _FIXTURES_WITH_ADDRESS or self._fixture_error:
            return
        address = short_names.address_of(name, outcome.get_result())
        if address in (None, self._servers):
            return
        is_marked = isinstance(request.node, pytest.Item) and marks.IS_APPLIED in request.node.stash
        if self.variables and is_marked:
            self._fixture_error = (
                f"@pytest.mark.kafka selects another cluster than the one that {ENV} gave to the service. Move the "
                f"mark's arguments to the ini option {BROKER}, or use the kafka_cluster fixture"
            )
        elif self.variables:
            self._fixture_error = (
                f"An override makes the fixture {name} use {address}, but {ENV} gave {self._servers} to the service. "
                f"Remove the override, and put its Cluster arguments in the ini option {BROKER}"
            )
        elif name.endswith(("_broker", "_servers")) and self._config.option.blumfeld == BUILTIN:
            self._fixture_error = f"The ini option {BROKER} has no effect on the override of {name}: remove one of them"
        if self._fixture_error:
            self._errors.add(self._fixture_error)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._errors.lines and not hasattr(self._config, "workerinput"):
            session.exitstatus = pytest.ExitCode.USAGE_ERROR


def _chosen_servers(args: Sequence[str]) -> tuple[str, str | None]:
    """Read `--kafka` and `--kafka-registry` before pytest can parse them, which it does only after the conftests.

    The long names decide if both are given, because the short ones are then probably the project's own options.
    """
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    for prefix in marks.MARKS:
        parser.add_argument(f"--{prefix}", nargs="?")
        parser.add_argument(f"--{prefix}-registry", nargs="?")
    given: Mapping[str, str | None] = vars(parser.parse_known_args(list(map(str, args)))[0])
    if given["blumfeld"]:
        return given["blumfeld"], given["blumfeld_registry"] or given["kafka_registry"]
    servers = given["kafka"] if given["kafka"] and not options.is_test_path(given["kafka"]) else BUILTIN
    return servers, given["blumfeld_registry"] or given["kafka_registry"]


def _url_with_credentials(url: str, user_info: str | None) -> str:
    return url.replace("://", f"://{quote(user_info, safe=':')}@", 1) if user_info else url
