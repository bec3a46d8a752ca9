"""Reduce the chaos faults of a failure to those that it needs, by replaying subsets of them.

Invariant: a result lists faults only if a rerun failed with those faults and every rerun without a fault passed.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from blumfeld.checks.chaos import chaos
from blumfeld.control.evidence.chaos_plan import ANY_RESOURCE, MAX_ITEMS, ChaosPlan, Selector

MAX_RERUNS: Final = 20
"""The maximum number of reruns for one failure."""
MAX_TESTS: Final = 5
"""The maximum number of failed pytest tests that are shrunk in one run."""
EXTRA_TIME_S: Final = 60.0
"""The time that a rerun may take in addition to three times the duration of the first run."""
STOP_TIMEOUT_S: Final = 15.0

Selectors = tuple[Selector, ...]


class Outcome(NamedTuple):
    """The result of one rerun."""

    has_failed: bool
    fired: frozenset[str]
    """The selectors that caused a fault."""


class Inconclusive(Exception):
    """A rerun neither passed nor failed like the first run."""


class _FailedWithoutFaults(Exception):
    """A rerun failed although no fault fired."""


class Shrunk(NamedTuple):
    """The smallest set of faults that reproduced a failure, or an empty set if there is none."""

    selectors: Selectors
    summary: str

    def describe(self, replay_command: str) -> str:
        """Return the summary, followed by the command if there are faults to replay."""
        return f"{self.summary}\nTo replay: {replay_command}" if self.selectors else self.summary


def shrink(faults: Sequence[Mapping[str, Any]], rerun: Callable[[Selectors], Outcome]) -> Shrunk:
    """Find the faults that a failure needs, with at most `MAX_RERUNS` calls of `rerun`."""
    if not 0 < len(faults) <= MAX_ITEMS:
        return Shrunk((), f"Not shrunk: shrinking needs between 1 and {MAX_ITEMS} faults, but got {len(faults)}.")
    try:
        return _shrink(faults, rerun)
    except _FailedWithoutFaults:
        return Shrunk(
            (),
            "Not shrunk: the failure also occurs without faults. Chaos mode is not its cause, unless the rerun "
            "depends on other tests or on state that an earlier run left outside Kafka.",
        )


def _shrink(faults: Sequence[Mapping[str, Any]], rerun: Callable[[Selectors], Outcome]) -> Shrunk:
    outcomes: dict[Selectors, Outcome] = {}

    def attempt(selectors: Selectors) -> Outcome:
        if selectors not in outcomes:
            if len(outcomes) >= MAX_RERUNS:
                raise Inconclusive(f"the limit is {MAX_RERUNS} reruns")
            outcomes[selectors] = rerun(selectors)
            if outcomes[selectors].has_failed and not _fired(selectors, outcomes[selectors]):
                raise _FailedWithoutFaults
        return outcomes[selectors]

    try:
        attempt(())
        needed = _reproduce(faults, attempt)
    except Inconclusive as error:
        return Shrunk((), f"Not shrunk: {error}.")
    if not needed:
        return Shrunk((), "Not shrunk: a replay of the faults passed, so the failure also depends on timing.")
    remark, size = "", len(needed) // 2
    try:
        while size and len(needed) > 1:
            parts = [needed[start : start + size] for start in range(0, len(needed), size)]
            rests = (tuple(selector for selector in needed if selector not in part) for part in parts)
            smaller = next((rest for rest in rests if attempt(rest).has_failed), None)
            needed = needed if smaller is None else _fired(smaller, attempt(smaller))
            size = size // 2 if smaller is None else min(size, len(needed) // 2)
    except Inconclusive as error:
        remark = f" Fewer may be enough, but {error}."
    return Shrunk(needed, f"Shrunk {len(faults)} fault(s) to {len(needed)} in {len(outcomes)} reruns.{remark}")


def _reproduce(faults: Sequence[Mapping[str, Any]], attempt: Callable[[Selectors], Outcome]) -> Selectors:
    """Return selectors that reproduce the failure, or none.

    A name that a test generates differs in each run. A fault that does not fire is therefore selected by the position
    of its resource next. Positions can differ too if there are several brokers, so the last resort is any resource.
    """
    selectors = [Selector.of(fault) for fault in faults]
    for fallback in ("@{resource_number}", ANY_RESOURCE, ANY_RESOURCE):
        distinct = tuple(dict.fromkeys(selectors))
        outcome = attempt(distinct)
        if outcome.has_failed:
            return _fired(distinct, outcome)
        selectors = [
            selector if str(selector) in outcome.fired else selector._replace(resource=fallback.format_map(fault))
            for selector, fault in zip(selectors, faults, strict=True)
        ]
    return ()


def _fired(selectors: Selectors, outcome: Outcome) -> Selectors:
    return tuple(selector for selector in selectors if str(selector) in outcome.fired)


@dataclass(frozen=True)
class ProcessRerun:
    """A rerun in a new process, which starts new brokers. Its output is discarded."""

    plan: ChaosPlan
    command: Callable[[ChaosPlan], list[str]]
    failure_code: int
    first_duration_s: float
    test: str | None = None
    """The ID of the only pytest test to run."""
    directory: str | None = None

    def __call__(self, selectors: Selectors) -> Outcome:
        with tempfile.TemporaryDirectory(prefix="blumfeld-shrink-") as scratch:
            log = os.path.join(scratch, "faults.jsonl")
            environment = {
                **os.environ,
                chaos.LOG_VARIABLE: log,
                chaos.TEST_VARIABLE: self.test or "",
                "COVERAGE_FILE": os.path.join(scratch, "coverage"),
                "PYTEST_ADDOPTS": f"{os.environ.get('PYTEST_ADDOPTS', '')} -o 'cache_dir={scratch}'",
            }
            code = self._run(self.command(replace(self.plan, replay=selectors)), environment)
            if code not in (0, self.failure_code):
                raise Inconclusive(f"a rerun exited with code {code} instead of 0 or {self.failure_code:d}")
            try:
                return Outcome(code != 0, frozenset(fault.get("replays", "") for fault in chaos.read_log(log)))
            except (OSError, ValueError) as error:
                raise Inconclusive(f"a rerun exited with code {code} before chaos mode started") from error

    def _run(self, command: list[str], environment: Mapping[str, str]) -> int:
        timeout_s, null = EXTRA_TIME_S + 3 * self.first_duration_s, subprocess.DEVNULL
        process = subprocess.Popen(  # noqa: S603  repeats the user's own command
            command, cwd=self.directory, env=environment, stdin=null, stdout=null, stderr=null
        )
        try:
            return process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise Inconclusive(f"a rerun took more than {timeout_s:.0f} s") from None
        finally:
            process.terminate()
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def without_option(arguments: Sequence[str], names: Sequence[str]) -> list[str]:
    """Return command-line arguments without the named options and their values."""
    return [
        argument
        for previous, argument in zip(["", *arguments], arguments, strict=False)
        if argument.partition("=")[0] not in names and previous not in names
    ]
