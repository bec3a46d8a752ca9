"""Times the tests of a running service in the isolation modes `records` and `reset` (Linux only).

The service in `service_suite/` is a process that runs for the whole session. Each test produces one order and waits for
its invoice. A test's time runs from the end of the previous test's body to the end of its own, so it includes the
isolation and pytest's work. A long run under `records` shows whether that time or the broker's memory grows.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.figures import Figures, Value, at_most, ratio_at_most
from bench.machine import Machine
from bench.options import add_range_and_patience

SUITE = Path(__file__).with_name("service_suite")
CLIENTS = ("confluent-kafka", "kafka-python")
RECORDS, RESET = "records", "reset"
DEFAULT_START = "latest"
WARM_UP_TESTS = 2
"""The tests that are not timed. The first includes the service's start, and the second the first cleanup."""
MAX_TEST_S = 0.1
QUIET_S = 0.2
MAX_QUIET_TEST_S = 2 * QUIET_S + 0.05
MAX_SHARE_OF_RESET = 0.1
MAX_SLOWDOWN = 1.2
MAX_GROWTH_MIB = 2.0
_MIB_PER_PAGE = os.sysconf("SC_PAGE_SIZE") / (1 << 20)


class Sample(NamedTuple):
    """The time and the broker's memory at the end of one test."""

    time_s: float
    resident_mib: float


def run_suite(mode: str, client: str, start: str, tests: int, quiet_s: float = 0) -> list[Sample]:
    """Run so many timed tests, and return a sample from before the first one and after each. Exit if a test fails."""
    with tempfile.TemporaryDirectory() as scratch:
        samples = Path(scratch, "samples.json")
        settings = {"client": client, "start": start, "tests": WARM_UP_TESTS + tests, "samples": str(samples)}
        variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "BILLING_SETTINGS": json.dumps(settings)}
        command = [sys.executable, "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider"]
        command += ["-p", "blumfeld.testing.plugin", "-o", f"kafka_isolation={mode}", "-o", f"kafka_quiet={quiet_s}"]
        result = subprocess.run(command, cwd=SUITE, env=os.environ | variables, capture_output=True, text=True)
        if result.returncode:
            raise SystemExit(f"The suite failed, so its time means nothing:\n{result.stdout}{result.stderr}")
        found = json.loads(samples.read_text())
    return [Sample(time_s, pages * _MIB_PER_PAGE) for time_s, pages in found[WARM_UP_TESTS - 1 :]]


def seconds_per_test(samples: Sequence[Sample]) -> float:
    return (samples[-1].time_s - samples[0].time_s) / (len(samples) - 1)


def on_default_settings(client: str, tests: int) -> Value:
    seconds = seconds_per_test(run_suite(RECORDS, client, DEFAULT_START, tests))
    return Value(f"{client} on default settings, s per test", seconds, at_most(MAX_TEST_S))


def with_quiet(client: str, tests: int) -> Value:
    seconds = seconds_per_test(run_suite(RECORDS, client, DEFAULT_START, tests, QUIET_S))
    return Value(f"{client} with kafka_quiet = {QUIET_S}, s per test", seconds, at_most(MAX_QUIET_TEST_S))


def with_earliest(mode: str, client: str, tests: int) -> Value:
    seconds = seconds_per_test(run_suite(mode, client, "earliest", tests))
    return Value(f"{client} with earliest, s per test", seconds, ratio_at_most(MAX_SHARE_OF_RESET))


def over_a_long_run(tests: int) -> list[Value]:
    """Compare the last tenth of a run with the second tenth, because caches and bounded logs fill during the first."""
    samples, tenth = run_suite(RECORDS, CLIENTS[0], DEFAULT_START, tests), tests // 10
    early, late = samples[tenth : 2 * tenth + 1], samples[-tenth - 1 :]
    early_s, late_s = seconds_per_test(early), seconds_per_test(late)
    early_mib, late_mib = early[-1].resident_mib, late[-1].resident_mib
    return [
        Value(f"second tenth of {tests} tests, s per test", early_s),
        Value("last tenth, s per test", late_s, at_most(MAX_TEST_S)),
        Value("last tenth divided by second tenth", late_s / early_s, at_most(MAX_SLOWDOWN)),
        Value("broker's memory after the second tenth, MiB", early_mib),
        Value("broker's memory at the end, MiB", late_mib),
        Value("growth of the broker's memory, MiB", late_mib - early_mib, at_most(MAX_GROWTH_MIB)),
    ]


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench isolation", description=__doc__)
    add_range_and_patience(parser)
    parser.add_argument("--rounds", type=int, default=3, help="Number of alternating rounds")
    parser.add_argument("--tests", type=int, default=20, help="Number of tests in each run of a round")
    parser.add_argument("--long-run", type=int, default=2000, metavar="TESTS", help="Number of tests in the long run")
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=CLIENTS, help="The clients of the rounds")
    options = parser.parse_args(arguments)
    if options.tests < 1 or options.long_run < 10:
        parser.error("--tests must be at least 1, and --long-run at least 10")
    figures, machine = Figures([RECORDS, RESET]), Machine(options.patience)
    for _ in range(options.rounds):
        for client in options.clients:
            for measure in (on_default_settings, with_quiet):
                figures.add_all(RECORDS, [machine.undisturbed(partial(measure, client, options.tests))])
            for mode in (RECORDS, RESET):
                figures.add_all(mode, [machine.undisturbed(partial(with_earliest, mode, client, options.tests))])
    figures.add_all(RECORDS, machine.undisturbed(partial(over_a_long_run, options.long_run)))
    print(f"{figures.report(with_range=options.range)}\n{machine}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
