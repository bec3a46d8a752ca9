"""The scenario `sigterm`: stop a service while it has unfinished work.

Output to a topic is held by the broker. A service without such output gets the signal at up to three moments:

- At its first effect. A slow service is then in the middle of its batch.
- After a fetch. The inputs may wait in a buffer, and further ones arrive in the service's last poll.
- In a request to a dependency, which the proxy holds.

A hold must end, because a correct service waits for its write. From outside, such a service looks like one that has not
noticed the signal yet. They differ after the release: the first stops when its writes are done, and the second idles.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection
from functools import partial
from typing import Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies.traffic import Trap
from blumfeld.checks.crash.run import WRAPPER_SHARE, Run
from blumfeld.checks.crash.steps import REPEAT_CLEAN_RUN, begin, holding, meet_fault, start_fetching
from blumfeld.checks.crash.verdict.expectation import Cell
from blumfeld.checks.crash.waiting import HOLD_S, QUIET_S, Waiter, is_settled
from blumfeld.control.evidence.events import Leave, Write

HOLD_AFTER_SIGTERM_S: Final = 1.5
PROMPT_STOP_S: Final = 0.5
"""The time after its last write within which a service that was only waiting for it leaves its group, or exits."""
HANDOVER_S: Final = 0.1
"""The time that a client gets to pass fetched records to the service's code."""
SLOW_PROBE_S: Final = 0.2
"""The duration above which a probe follows the signal, because the service could empty its buffer meanwhile."""
_NO_WORK: Final = (
    "no unfinished input was seen at SIGTERM; name the service's database or API with --postgres, --http or "
    "--dependency, or delay each of its writes by 0.2 s for this test"
)
_SLOW_PROBE: Final = f", and keep any --probe faster than {SLOW_PROBE_S:g} s"


def sigterm(waiter: Waiter, topic: str | None) -> None:
    """Stop the service while its output to a topic is held, or else at its first effect."""
    if topic is None:
        _stop_at_first_effect(waiter)
    else:
        _stop_with_held_output(waiter, topic)


# --- With a held write ---


def _stop_with_held_output(waiter: Waiter, topic: str) -> None:
    run, released_s = waiter.run, 0.0
    meet_fault(run, run.baseline.target(output=topic), **holding([topic]))

    def is_kill_due(since_signal_s: float) -> bool:
        nonlocal released_s
        if released_s:
            return False
        if waiter.is_overtaken([topic]):
            return True
        if since_signal_s > HOLD_AFTER_SIGTERM_S:
            run.note("the broker writes the held output")
            run.release(discard=False)
            released_s = time.time()
        return False

    signalled_s = time.time()
    run.stop(is_kill_due=is_kill_due)
    if released_s:
        writes_s = (event.at_ms / 1000 for event in run.events if isinstance(event, Write) and event.topic == topic)
        _describe_release(run, f"output to {topic}", signalled_s, released_s, max(writes_s, default=0.0))
    waiter.finish()


def _stop_in_request(run: Run) -> None:
    assert run.service.dependencies is not None
    proxy, trap = run.service.dependencies.proxy, Trap("hold", dict.fromkeys(run.service.dependencies.names, 1))
    released_s = 0.0

    def arm() -> None:
        start_fetching(run)  # the requests of its start must pass
        proxy.arm(trap)

    def release_when_due(since_signal_s: float) -> bool:
        nonlocal released_s
        if since_signal_s > HOLD_AFTER_SIGTERM_S and not released_s:
            run.note("the proxy holds no request from now on")
            proxy.release()
            released_s = time.time()
        return False

    begin(run, run.baseline.target().burst, arm)
    run.until(lambda: trap.hit or is_settled(run), idle_s=HOLD_S + run.baseline.gap_s, restarts=False)
    time.sleep(HANDOVER_S)
    signalled_s = time.time()
    run.stop(is_kill_due=release_when_due)
    proxy.disarm(trap)
    if trap.hit is None:
        run.unexercised = f"no request to a dependency was in progress at SIGTERM; {REPEAT_CLEAN_RUN}"
    else:
        # The service may have given up and recorded a failure. To the proxy, that looks like its exit.
        run.faults.add("error")
        request = f"request to {trap.hit.request.dependency}"
        run.fault_note = trap.hit.at_ms, f"a {request} is held: it is neither applied nor answered"
        run.notes.append(run.fault_note)
        if released_s:
            written_s = time.time() - (time.monotonic() - trap.busy_s)
            _describe_release(run, request, signalled_s, released_s, written_s)
    Waiter(run).finish()


def _describe_release(run: Run, held: str, signalled_s: float, released_s: float, written_s: float) -> None:
    """Say what the end of a hold leaves untested. The service has just stopped, and the times are Unix times."""
    stopping_s = _stopping_s(run, signalled_s)
    release = f"the held {held} was released {HOLD_AFTER_SIGTERM_S:g} s after SIGTERM"
    if stopping_s > released_s:
        run.remarks.append(f"{release}, so a service that begins to stop later also passes")
    if stopping_s > max(released_s, written_s) + PROMPT_STOP_S:
        run.unexercised = f"{release}, and {_late_stop(stopping_s - signalled_s)}"


def _late_stop(delay_s: float) -> str:
    return (
        f"the service showed no sign of stopping until {delay_s:.1f} s after the signal; shorten its poll timeout and "
        "any delay at shutdown to less than 1 s, and let any wrapper script start it with exec"
    )


def _stopping_s(run: Run, signalled_s: float) -> float:
    """Return the Unix time at which a service that has just stopped left its group, or else the current time."""
    leaves_s = (event.at_ms / 1000 for event in run.events if isinstance(event, Leave))
    return min((at_s for at_s in leaves_s if at_s >= signalled_s), default=time.time())


# --- Without a hold ---


def _stop_at_first_effect(waiter: Waiter) -> None:
    run, baseline = waiter.run, waiter.run.baseline
    before = set(map(str, baseline.evidence.clean[0].idle))
    work = _Work(waiter)

    def has_begun() -> bool:
        has_effect = not before.issuperset(map(str, run.effects()))
        return run.is_fetching and (has_effect or is_settled(run))

    begin(run, baseline.target().burst, lambda: before.update(map(str, run.effects())))
    if not run.until(has_begun, restarts=False):
        raise NotChecked("the service wrote nothing before SIGTERM was due", advice=REPEAT_CLEAN_RUN)
    signalled_s = time.time()
    run.stop(after_signal=work.observe)
    may_have_wrapper = _stopping_s(run, signalled_s) > signalled_s + run.service.timeout_s * WRAPPER_SHARE
    run.unexercised = work.why_unexercised(signalled_s)
    if not (run.unexercised and may_have_wrapper):  # no variant could choose the moment of a signal that late
        run.variants["after a fetch"] = partial(_stop_after_fetch, has_slow_probe=work.has_slow_probe)
        if any((baseline.dependencies or {}).values()):
            run.variants["in a request"] = _stop_in_request
    waiter.finish()


def _stop_after_fetch(run: Run, *, has_slow_probe: bool) -> None:
    waiter, target = Waiter(run), run.baseline.target()
    work = _Work(waiter)

    def feed_rest() -> None:
        run.feed(target.burst)
        if has_slow_probe:
            work.observe(late=[index for index in target.burst if index > target.input])

    # Polling is fastest just after an input, so the service starts first.
    begin(run, [index for index in target.burst if index <= target.input], partial(start_fetching, run))
    run.until(run.has_fetched_all, idle_s=QUIET_S, restarts=False)
    time.sleep(HANDOVER_S)
    if not has_slow_probe:
        work.observe()
    signalled_s = time.time()
    run.stop(after_signal=feed_rest)
    run.unexercised = work.why_unexercised(signalled_s)
    waiter.finish()


class _Work:
    """The evidence that a service had unfinished inputs at its signal. A probe that fails is no evidence."""

    def __init__(self, waiter: Waiter) -> None:
        self._waiter, self._run = waiter, waiter.run
        self._effects: Counter[str] | None = None
        self._lacks_effects = False
        self.has_slow_probe = False

    def observe(self, late: Collection[int] = ()) -> None:
        """Read the effects at the time of the signal. The `late` inputs were fed after it."""
        began_s = time.monotonic()
        if self._run.instances and self._run.probe_now():
            self.has_slow_probe = time.monotonic() - began_s > SLOW_PROBE_S
            self._effects = self._caused()
            pending = [index for outcome in self._waiter.outstanding() for index in outcome.inputs]
            self._lacks_effects = any(self._run.result.fetches[index] for index in pending if index not in late)

    def why_unexercised(self, signalled_s: float) -> str:
        """Return why the stop that has just ended proves nothing, or an empty string."""
        stopping_s, progress_s = _stopping_s(self._run, signalled_s), time.time() - self._run.idle_s
        if stopping_s > max(signalled_s + HOLD_AFTER_SIGTERM_S, progress_s + PROMPT_STOP_S):
            return _late_stop(stopping_s - signalled_s)
        if self._was_unfinished():
            return ""
        return _NO_WORK + _SLOW_PROBE if self.has_slow_probe else _NO_WORK

    def _was_unfinished(self) -> bool:
        """Return whether a fetched input lacked its effect at the signal, or an input has had an effect since."""
        if self._effects is None:
            return False
        return self._lacks_effects or (self._run.probe_now() and self._caused() != self._effects)

    def _caused(self) -> Counter[str]:
        """Return the effects of the inputs, without others such as heartbeats."""
        expectation = self._run.baseline.expectation
        cells = expectation.cells(self._run.effects())
        caused = {Cell(content.place, owner) for content, owner in expectation.caused}
        return Counter(str(content) for cell in caused for content in cells.get(cell, ()))
