"""The scenarios for dependencies: one input meets the fault at its first request, the next at its second, and so on.

Inputs arrive one at a time, so that each request belongs to a known input. A run ends when the inputs are used up, or
when the service has not recovered from a fault soon. Unless that run has a finding, the sweep continues in a new one.

Invariants:
- No wait in this module ends a run. `Waiter.finish` waits for the verdict.
- A sweep ends, because all its runs but two try a further request, and `Coverage` limits those.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.checks.crash.dependencies.coverage import Coverage
from blumfeld.checks.crash.dependencies.traffic import Action, Hit, Trap
from blumfeld.checks.crash.run import MAX_PATIENCES, Run
from blumfeld.checks.crash.steps import start_fetching
from blumfeld.checks.crash.verdict.content import has_rows
from blumfeld.checks.crash.verdict.expectation import Cell
from blumfeld.checks.crash.verdict.fields import MASK
from blumfeld.checks.crash.waiting import HOLD_S, IDLE_WATCH_S, QUIET_S, Waiter, settle

if TYPE_CHECKING:
    from blumfeld.checks.crash.baseline import Baseline
    from blumfeld.checks.crash.dependencies.proxy import Proxy
    from blumfeld.checks.crash.verdict.fields import Effect

OUTAGE_SHARE: Final = 1 / 3
"""The share of `--timeout` for which the long outage of each dependency lasts."""
BRIEF_OUTAGE_S: Final = 0.5
BRIEF_QUIET_S: Final = 0.1
"""The shortest time without a request after which an input is over, if it is committed and has all its effects."""
LATE_EFFECT_S: Final = 1.5
"""The time after a commit at which a missing effect ends the faults of a run."""
_USE_PROXY: Final = "let the client use only the address that it is given, and clear any cache with --reset"
_DESCRIPTIONS: Final = {
    "hold": "is held: it is neither applied nor answered",
    "fail": "fails, and so do all further requests",
    "lose-reply": "is applied, but the connection closes before the reply",
}


@dataclass(frozen=True, slots=True)
class Plan:
    """What one run of a sweep starts from.

    Attributes:
        coverage: The progress for each dependency that the topic's inputs use.
        needs_batches: Whether the service makes no request for a single input.
        is_eager: Whether every input may meet the fault, because the best suited ones made no request.
    """

    action: Action
    topic: str
    coverage: Mapping[str, Coverage]
    needs_batches: bool = False
    is_eager: bool = False


def sweep(run: Run, action: Action, topic: str) -> None:
    """Drive the first run of a sweep through the requests for one input topic. Raises `NotChecked`."""
    assert run.service.dependencies is not None
    assert run.baseline.dependencies is not None
    coverage = dict.fromkeys(run.baseline.dependencies[topic], Coverage())
    _perform(run.service.dependencies.proxy, Plan(action, topic, coverage, run.baseline.waits_for_batches), run)


def _perform(proxy: Proxy, plan: Plan, run: Run) -> None:
    after = _Sweep(run, proxy, plan).perform()
    unfinished = {name: coverage for name, coverage in after.coverage.items() if not coverage.is_complete}
    has_advanced = any(coverage.tried != plan.coverage[name].tried for name, coverage in after.coverage.items())
    has_next = any(coverage.next_number for coverage in unfinished.values())
    run.remarks += _describe(after)
    run.obstacle = "; ".join(coverage.describe_rest(name) for name, coverage in unfinished.items())
    if unmet := [name for name, coverage in unfinished.items() if not coverage.tried]:
        run.unexercised = f"no request to {', '.join(unmet)} met the fault; {_USE_PROXY}"
    if has_next and (has_advanced or not plan.is_eager):
        run.sequel = partial(_perform, proxy, replace(after, is_eager=plan.is_eager or not has_advanced))


def _describe(plan: Plan) -> Iterator[str]:
    for name, coverage in plan.coverage.items():
        if coverage.tried:
            numbers = "request 1" if coverage.highest == 1 else f"requests 1 to {coverage.highest}"
            text = f"{name}: tried {numbers} of {'a batch' if plan.needs_batches else 'an input'}"
            if len(coverage.usual) > coverage.highest:
                text += f", which makes about {len(coverage.usual)}"
            fault = {"hold": "hold", "fail": "outage"}.get(plan.action)
            yield f"{text}; the longest {fault} lasted {coverage.longest_s:.1f} s" if fault else text


def _targets(baseline: Baseline, topic: str) -> list[int]:
    """Return the inputs whose damage would last.

    A later input could overwrite a row that several inputs share, and a duplicate could have the effect of its twin.
    """
    inputs = baseline.inputs_of(topic)
    effectful = sorted({*inputs} & {*baseline.effectful}) or inputs
    owners = (effect.owner for effect in baseline.expectation.caused if _may_be_overwritten(baseline, effect))
    sharing = [[index for index in owner.inputs if index in inputs] for owner in owners if owner]
    last = {index for indexes in sharing for index in indexes[-1:]}
    overwritten = {index for indexes in sharing for index in indexes} - last
    lasting = [index for index in effectful if index not in overwritten]
    copies = Counter(baseline.inputs[index].content.text for index in inputs)
    return [index for index in lasting if copies[baseline.inputs[index].content.text] == 1] or lasting


def _may_be_overwritten(baseline: Baseline, effect: Effect) -> bool:
    """Return whether an effect is a shared row with a value that not all its inputs have, unlike a customer's name."""
    content, owner = effect
    if owner is None or not owner.is_shared or not has_rows(content.place):
        return False
    values = set(baseline.expectation.compared(Cell(content.place, owner), content).values()) - {MASK}
    return not all(values <= set(baseline.inputs[index].content.fields.values()) for index in owner.inputs)


class _Sweep:
    """One run of a sweep."""

    def __init__(self, run: Run, proxy: Proxy, plan: Plan) -> None:
        self._run, self._baseline, self._waiter = run, run.baseline, Waiter(run)
        self._proxy, self._plan = proxy, plan
        self._coverage, self._needs_batches = dict(plan.coverage), plan.needs_batches
        self._inputs = run.baseline.inputs_of(plan.topic)
        self._visible = {owner.inputs[-1] for _, owner in run.baseline.expectation.caused if owner}
        """The inputs whose effects can be compared as soon as they are fed."""
        self._is_warm = False
        """Whether the service has opened its connections and prepared its statements, which shifts the numbers."""

    def perform(self) -> Plan:
        """Drive the run to its end, and return the plan with its progress."""
        run = self._run
        deadline_s = time.monotonic() + MAX_PATIENCES * run.patience_s / 2
        self._start()
        targets = self._inputs if self._plan.is_eager else _targets(self._baseline, self._plan.topic)
        for index in targets:
            if not self._next_numbers() or time.monotonic() > deadline_s:
                break
            if not (self._approach(index) and self._try(index)):
                break
        self._proxy.arm(Trap(self._plan.action))
        self._waiter.finish()
        return replace(self._plan, coverage=self._coverage, needs_batches=self._needs_batches)

    def _start(self) -> None:
        run, topics = self._run, self._baseline.topics
        trap = self._proxy.arm(Trap(self._plan.action))
        start_fetching(run)
        for topic in topics[: topics.index(self._plan.topic)]:
            run.feed(self._baseline.inputs_of(topic))
            settle(run)
        self._await_quiet(trap, lambda: False)

    def _next_numbers(self) -> dict[str, int]:
        return {name: number for name, coverage in self._coverage.items() if (number := coverage.next_number)}

    # --- One input ---

    def _approach(self, target: int) -> bool:
        """Feed the inputs before a target without a fault, and return whether the service has handled them."""
        earlier = [index for index in self._inputs if index < target and index not in self._run.fed]
        if len(earlier) > 1 and not self._needs_batches:  # the last one arrives alone, and shows the usual requests
            trap = self._proxy.arm(Trap(self._plan.action))
            self._run.feed(earlier[:-1])
            self._await_handled(trap, earlier[-2], HOLD_S)
        return all(self._try(index, is_target=self._needs_batches) for index in earlier)

    def _try(self, index: int, *, is_target: bool = True) -> bool:
        """Feed an input, let it meet the next fault, and return whether the service has handled it."""
        if index in self._run.fed:
            return True
        is_armed = is_target and (self._is_warm or self._plan.is_eager)
        trap = self._proxy.arm(Trap(self._plan.action, self._next_numbers() if is_armed else {}))
        self._feed(trap, index)
        is_handled = self._await_handled(trap, index, HOLD_S)
        self._proxy.disarm(trap)
        if trap.hit is not None:
            return self._recover(index, trap.hit, self._endure(index, trap, trap.hit))
        self._is_warm |= bool(trap.requests)
        if index in self._baseline.effectful or is_armed:
            self._coverage = {name: found.after_input(trap.sizes(name)) for name, found in self._coverage.items()}
        return is_handled

    def _feed(self, trap: Trap, index: int) -> None:
        """Feed an input, and further ones for as long as the service waits for a full batch."""
        run = self._run
        run.feed([index])
        if not self._needs_batches and index in self._baseline.effectful:
            wait_s = HOLD_S + 2 * self._baseline.gap_s
            self._needs_batches = not run.until(lambda: trap.requests or self._is_handled(trap, index), idle_s=wait_s)
        for further in (other for other in self._inputs if self._needs_batches and other not in run.fed):
            if run.until(lambda: trap.requests, idle_s=QUIET_S):
                break
            run.feed([further])

    # --- One fault ---

    def _endure(self, index: int, trap: Trap, hit: Hit) -> float:
        """Let a fault last until the service commits the input, exits or has waited long enough. Return that time."""
        run, action, name = self._run, self._plan.action, hit.request.dependency
        source = self._baseline.inputs[index].source
        run.fault_note = hit.at_ms, f"request {hit.number} to {name} for {source} {_DESCRIPTIONS[action]}"
        run.notes.append(run.fault_note)
        if action == "hold" and not self._coverage[name].tried and not self._needs_batches:
            # A service that handles records concurrently may commit this one, and with it the held one.
            partition = self._baseline.inputs[index].partition
            later = [i for i in self._inputs if i not in run.fed and self._baseline.inputs[i].partition == partition]
            run.feed(later[:1])
        run.interrupted.update(other for other in self._inputs if other >= index and other in run.fed)
        began_s, limit_s = time.monotonic(), self._duration_s(self._coverage[name])
        run.until(lambda: index in run.committed_inputs() or time.monotonic() >= began_s + limit_s, restarts=False)
        lasted_s = time.monotonic() - began_s
        # A service whose own timeout has ended a held request may retry it, or record a failure.
        has_gone_on = index in run.committed_inputs() and len(trap.sizes(name)) > hit.number
        if action != "hold" or trap.is_abandoned or has_gone_on:
            run.faults.add("error")
        if action == "hold":
            run.kill()
        elif action == "fail":
            run.note(f"{name} works again after {lasted_s:.1f} s")
        return lasted_s

    def _duration_s(self, coverage: Coverage) -> float:
        """Return the limit on a fault. It is long until the service has once waited that long for the dependency."""
        match self._plan.action:
            case "hold":
                brief_s = QUIET_S + 1.2 * self._baseline.commit_s
                long_s = max(HOLD_S, brief_s)
            case "fail":
                brief_s, long_s = BRIEF_OUTAGE_S, OUTAGE_SHARE * self._run.service.timeout_s
            case "lose-reply":
                return 0.0
        return brief_s if coverage.longest_s >= long_s else long_s

    def _recover(self, index: int, hit: Hit, lasted_s: float) -> bool:
        """End a fault, and return whether the service has then handled the input."""
        name = hit.request.dependency
        self._coverage[name] = self._coverage[name].after_fault(hit.number, hit.request.size, lasted_s)
        trap = self._proxy.arm(Trap(self._plan.action))
        is_pending = index not in self._run.committed_inputs()
        self._run.ensure_started()
        # A service that backs off exponentially may sleep for as long again as the outage has lasted.
        is_handled = self._await_handled(trap, index, max(HOLD_S, lasted_s), is_recovery=True)
        self._is_warm = is_pending and bool(trap.sizes(name))
        return is_handled and not self._waiter.has_duplicates()

    # --- Waiting ---

    def _is_handled(self, trap: Trap, index: int, *, is_recovery: bool = False) -> bool:
        """Return whether the service seems done with an input. Its commit is not needed, since that may take long."""
        run = self._run
        if not (run.is_fetching and run.has_fetched_all()):
            return False
        outstanding = self._waiter.outstanding()
        if index in run.committed_inputs():
            return all(self._needs_batches and outcome.result == "stuck" for outcome in outstanding)
        needs_requests = is_recovery or (index in self._baseline.effectful and index not in self._visible)
        return not outstanding and (bool(trap.requests) or not needs_requests)

    def _await_handled(self, trap: Trap, index: int, wait_s: float, *, is_recovery: bool = False) -> bool:
        """Wait until the trap fires, or the service is done with an input. Return False if that takes long."""
        run, baseline = self._run, self._baseline

        def is_over() -> bool:
            return trap.hit is not None or self._is_handled(trap, index, is_recovery=is_recovery)

        def is_overdue() -> bool:
            is_past = run.is_fetching and run.fed.keys() <= run.committed_inputs()
            return is_past and run.idle_s > LATE_EFFECT_S + 2 * baseline.gap_s

        run.until(lambda: is_over() or is_overdue(), idle_s=wait_s + baseline.start_s + 2 * baseline.gap_s)
        if not is_over():
            return False
        self._await_quiet(trap, lambda: index not in self._visible or index not in run.committed_inputs())
        return bool(run.instances)

    def _await_quiet(self, trap: Trap, may_pause: Callable[[], bool]) -> None:
        """Wait until the trap fires, or the service sends only routine requests.

        Args:
            may_pause: Returns whether the service may still be working, although it sends nothing.
        """
        run, gap_s, began_s = self._run, self._baseline.gap_s, time.monotonic()

        def is_quiet() -> bool:
            if may_pause():
                return time.monotonic() > max(trap.busy_s, began_s) + gap_s + QUIET_S
            return time.monotonic() > trap.busy_s + min(max(BRIEF_QUIET_S, gap_s), QUIET_S)

        while not run.until(lambda: trap.hit or is_quiet(), idle_s=IDLE_WATCH_S + gap_s) and run.instances:
            if not may_pause() or run.has_committed_all():
                # A health check can change its size, for example with the name of its prepared statement.
                self._proxy.learn_routine(time.monotonic() - IDLE_WATCH_S)
                return
            if time.monotonic() > began_s + HOLD_S:
                return
