"""The two runs without faults, which measure a service and learn its effects."""

from __future__ import annotations

import time
from collections import Counter
from typing import Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.run import Run
from blumfeld.checks.crash.scenarios import HOLD_S, begin
from blumfeld.checks.crash.verdict.content import PROBE, Content
from blumfeld.checks.crash.verdict.expectation import Expectation
from blumfeld.checks.crash.waiting import Judge
from blumfeld.control.evidence.events import End

QUIET_S: Final = 0.7
"""The shortest time without a new effect after which the first run ends."""
COMMIT_MARGIN_S: Final = 5.0
"""The time that is added to `--timeout` for the first commit, because Kafka Streams commits exactly every 30 s."""
SLOW_COMMIT_S: Final = 15.0
_SEED_HINT: Final = "If it needs topics that it does not create, list them in --seed"
_RESET_HINT: Final = "If the service keeps state outside Kafka, clear it with --reset"


def first(judge: Judge) -> None:
    """Feed all inputs to a service that is already running, and fill in the baseline."""
    run, baseline, began_s = judge.run, judge.run.baseline, time.monotonic()
    run.start()
    if not run.until(lambda: run.fetched, restarts=False):
        what = f"did not fetch from {' or '.join(run.topics)} within {run.service.timeout_s:g} s (--timeout)"
        what = what if run.instances else "exited before it fetched any input"
        raise NotChecked(f"the service {what}. It must connect to $KAFKA_BOOTSTRAP_SERVERS, or to --port. {_SEED_HINT}")
    start_s, idle = time.monotonic() - began_s, run.effects()
    for topic in run.topics:
        if run.fed:  # the records of a later topic may refer to those of an earlier one
            run.until(run.has_committed_all, idle_s=HOLD_S)
        run.feed(index for index, item in enumerate(baseline.inputs) if item.topic == topic)
    baseline.gap_s, baseline.commit_s = _wait_until_done(run, idle)
    has_commits = any(run.offsets.values())
    judge.stop(1)
    baseline.start_s, baseline.ignores_sigterm = start_s, bool(judge.facts)
    baseline.groups = {group for group, offsets in run.offsets.items() if offsets}
    baseline.has_transactions = any(isinstance(event, End) and event.committed for event in run.events)
    effects = run.effects(is_final=True)
    if not has_commits:
        raise NotChecked(f"the service committed no offset within {run.service.timeout_s:g} s. {_SEED_HINT}")
    baseline.expectation = Expectation([item.content for item in baseline.inputs], idle, effects)
    if not baseline.expectation.caused and run.service.probe is None:
        raise NotChecked(f"the service wrote no records for its input. Show its effects with --probe. {_SEED_HINT}")
    if not baseline.expectation.caused:
        raise NotChecked(f"the service wrote no records for its input, and --probe showed no change. {_RESET_HINT}")
    baseline.divide_inputs()
    if baseline.commit_s > SLOW_COMMIT_S:
        judge.notes.append(f"the commit took {baseline.commit_s:.0f} s; a shorter commit interval speeds this test up")


def _wait_until_done(run: Run, idle: list[Content]) -> tuple[float, float]:
    """Wait until the input is committed and the effects are still, and return `gap_s` and `commit_s`."""
    fed_s = changed_s = committed_s = time.monotonic()
    busy_places = {content.place for content in idle} - {PROBE}  # such as a topic of heartbeats
    seen, offsets, gap_s = [content for content in idle if content.place == PROBE], run.uncommitted(), 0.0

    def is_done() -> bool:
        nonlocal seen, offsets, changed_s, committed_s, gap_s
        effects, now_s = [c for c in run.effects() if c.place not in busy_places], time.monotonic()
        if offsets != (offsets := run.uncommitted()):
            committed_s = now_s
        if len(effects) != len(seen) or (effects != seen and not run.has_committed_all()):
            seen, gap_s, changed_s = effects, max(gap_s, now_s - changed_s), now_s
            run.note_progress()
        is_endless = now_s > committed_s + run.service.timeout_s
        quiet_s = max(QUIET_S, 2 * gap_s) if changed_s > fed_s else run.service.timeout_s / 3
        if all(content.place == PROBE for content in effects):  # an outbox may still be relayed to a topic
            quiet_s = max(quiet_s, HOLD_S)
        return run.has_committed_all() and (now_s > changed_s + quiet_s or is_endless)

    run.until(is_done, idle_s=run.service.timeout_s + COMMIT_MARGIN_S)
    if not run.instances:
        raise NotChecked(f"the service exited {run.exits} times without any fault, and did not finish. {_SEED_HINT}")
    run.baseline.uncommitted = run.uncommitted()
    return gap_s, committed_s - fed_s


def second(judge: Judge) -> None:
    """Feed the inputs in parts and in another order of partitions, which changes row numbers and batches."""
    run, baseline, expectation = judge.run, judge.run.baseline, judge.run.baseline.expectation
    probed = {effect.content.text for effect in expectation.caused if effect.content.place == PROBE and effect.owner}
    if probed and probed <= {content.text for content in run.effects()}:
        raise NotChecked(f"--probe still shows the effects of the previous run. {_RESET_HINT}")
    inputs, everything = baseline.inputs, range(len(baseline.inputs))
    order = [inputs[effect.owner.inputs[0]].partition[1] for effect in expectation.caused if effect.owner]
    early = [index for index in baseline.main if inputs[index].partition[1] != (order or [0])[0]]
    wanted = Counter((effect.content.place, effect.owner) for effect in expectation.caused if effect.owner)

    lacking = 0

    def has_caught_up() -> bool:
        """Compare only the numbers of effects, because no field is masked yet."""
        nonlocal lacking
        found = Counter((e.content.place, e.owner) for e in expectation.select(run.effects()) if e.owner)
        due = Counter({key: count for key, count in wanted.items() if all(i in run.fed for i in key[1].inputs)})
        is_simple = all(len(owner.inputs) == 1 for _, owner in wanted) and wanted.total() == len(expectation.caused)
        if len(due - found) < lacking:
            run.note_progress()
        lacking = len(due - found)
        if due and not lacking and (is_simple or run.has_committed_all()):
            return True
        return run.has_committed_all() and run.idle_s > QUIET_S + 2 * baseline.gap_s

    begin(judge, early[: (len(early) + 1) // 2] or baseline.main[:1])
    for part in baseline.main, everything:
        run.until(lambda: run.fetched and has_caught_up())
        run.feed(part)
    run.until(has_caught_up)
    run.until(run.has_committed_all, idle_s=QUIET_S / 2)
    run.stop(1, run.service.timeout_s)
    expectation.confirm(run.effects(is_final=True), time.time())
    if not expectation.caused:
        raise NotChecked(f"two runs without faults had different effects. {_RESET_HINT}")
    baseline.divide_inputs()
