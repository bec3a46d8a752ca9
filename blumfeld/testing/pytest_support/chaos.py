"""The pytest hooks that implement `--kafka-chaos` (seeded random fault injection); `plugin.py` registers them.

Chaos mode is on during the body of each test, but not while fixtures are set up or torn down. A test's faults depend on
the seed and the test's ID. A test therefore gets the same faults whether it runs alone, with other tests or in any
pytest-xdist worker.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

import pytest

from blumfeld.launch.cluster_control.chaos import RANDOM, SEED_VARIABLE, ChaosRun, format_report, is_seed, parse_seed
from blumfeld.testing.faults import broker_events

if TYPE_CHECKING:
    from blumfeld.testing.cluster import BrokerHandle

OPTION: Final[dict[str, Any]] = {
    "nargs": "?",
    "const": RANDOM,
    "metavar": "SEED",
    "help": "Run the tests under faults that a correct Kafka application must survive. The default seed is random.",
}
_OPTION_NAMES: Final = ("--kafka-chaos", "--blumfeld-chaos")
_OPT_OUT_MARKS: Final = ("no_kafka_chaos", "no_blumfeld_chaos")
_WORKER_SEED: Final = "blumfeld_chaos_seed"
_REPORT: Final = pytest.StashKey[dict[str, Any]]()


def separate_paths(args: list[str]) -> bool:
    """Rewrite a bare `--kafka-chaos` in `args` to `--kafka-chaos=random`.

    Otherwise pytest would parse a test path after the option as the seed. Return whether the option is present, in
    which case the arguments must be parsed again.
    """
    for index, (argument, following) in enumerate(zip(args, [*args[1:], ""], strict=False)):
        if argument in _OPTION_NAMES and (not is_seed(following) or os.path.exists(following)):
            args[index] = f"{argument}={RANDOM}"
    return any(argument.startswith(_OPTION_NAMES) for argument in args)


def configure(config: pytest.Config, *, is_external: bool) -> None:
    """Enable chaos mode if the user requested it, and register the pytest marks that disable it for a test.

    The user requests chaos mode with `--kafka-chaos` or `blumfeld run --chaos`. Raises `pytest.UsageError` if the seed
    is invalid or chaos mode is combined with an external cluster.
    """
    for mark in _OPT_OUT_MARKS:
        config.addinivalue_line("markers", f"{mark}: Run this test without the faults of --kafka-chaos.")
    given = config.option.blumfeld_chaos
    if is_external:
        if given is not None:
            raise pytest.UsageError(
                "--kafka-chaos cannot inject faults into the external cluster given by --kafka: "
                "remove --kafka-chaos or --kafka"
            )
        return
    source = "--kafka-chaos"
    if given is None:
        source, given = SEED_VARIABLE, os.environ.get(SEED_VARIABLE) or None
    if given is not None:
        try:
            seed = parse_seed(given)
        except ValueError as error:
            hint = "" if source == SEED_VARIABLE else "; write --kafka-chaos=SEED, or put test paths before the option"
            raise pytest.UsageError(f"{source}: {error}{hint}") from error
        seed = getattr(config, "workerinput", {}).get(_WORKER_SEED, seed)
        config.pluginmanager.register(_ChaosPlugin(seed), "blumfeld-chaos")


def _command_line_id(item: pytest.Item) -> str:
    """Return a test's pytest node ID, with its path relative to the directory where pytest started."""
    start = item.config.invocation_params.dir
    path = item.path.relative_to(start) if item.path.is_relative_to(start) else item.path
    return "".join((path.as_posix(), *item.nodeid.partition("::")[1:]))


class _TestChaos(ChaosRun):
    """Chaos mode on all brokers that run during one test."""

    def broker_ready(self, broker: BrokerHandle) -> None:
        from blumfeld.launch.cluster_control.client import ControlError

        if broker.control.url is not None:
            with suppress(ControlError):  # the broker has just crashed
                self.add(broker, broker.id, broker.control)

    def broker_stopping(self, broker: BrokerHandle) -> None:
        self.remove(broker)


class _ChaosPlugin:
    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._fault_count = 0
        self._test_count = 0

    def pytest_report_header(self) -> str:
        return f"Kafka chaos seed: {self._seed}"

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Pass the seed to a pytest-xdist worker."""
        node.workerinput[_WORKER_SEED] = self._seed

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        if any(item.get_closest_marker(mark) for mark in _OPT_OUT_MARKS):
            yield
            return
        chaos = _TestChaos(self._seed + crc32(item.nodeid.encode(errors="replace")))
        try:
            with broker_events.observed_by(chaos):
                yield
        finally:
            item.stash[_REPORT] = chaos.stop()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, None]:
        outcome = yield
        faults = item.stash.get(_REPORT, None)
        if faults is None or outcome.excinfo is not None:
            return
        report = outcome.get_result()
        if report.when == "call":
            report.kafka_chaos_faults = faults["count"]  # pytest-xdist sends extra attributes to the main process
        if report.failed:
            test = shlex.quote(_command_line_id(item))
            text = f"{format_report(faults, self._seed)}\nTo repeat: pytest --kafka-chaos={self._seed} {test}"
            report.sections.append(("Kafka chaos", text))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        count = getattr(report, "kafka_chaos_faults", 0)
        self._fault_count += count
        self._test_count += count > 0

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        terminalreporter.write_line(
            f"Kafka chaos injected {self._fault_count} fault(s) into {self._test_count} test(s) with "
            f"--kafka-chaos={self._seed}",
            yellow=not self._fault_count,
        )
