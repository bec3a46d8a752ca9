"""One run of a service on a new broker: feed it, restart it when it exits, and follow its offsets and effects.

Invariants:
- Every wait ends: when its condition holds, after a time without progress, or in a crash loop.
- An instance that has exited holds nothing. Its sessions are expired and its transactions are aborted.
"""

from __future__ import annotations

import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.baseline import Baseline, Service
from blumfeld.checks.crash.broker import Broker
from blumfeld.checks.crash.consumption import Consumption
from blumfeld.checks.crash.inputs import Input
from blumfeld.checks.crash.output import ServiceOutput
from blumfeld.checks.crash.processes import Instance, run_shell  # type: ignore[attr-defined, unused-ignore]
from blumfeld.checks.crash.verdict.content import Content, probe_lines
from blumfeld.checks.crash.verdict.record import FaultKind, Fed, Partition, RunRecord, Snapshot
from blumfeld.control.evidence.events import Begin, Closed, Commit, End, Event, Member
from blumfeld.env.printable import counted

INSTANCE_VARIABLE: Final = "BLUMFELD_INSTANCE"
HELD_COMMIT: Final = "{commit}"
"""In the description of a fault, the partition and the offset of the commit that has met it."""
POLL_S: Final = 0.025
MAX_POLL_S: Final = 0.25
POLL_SHARE: Final = 1 / 6
"""Polling slows down while the service sends no requests. The interval is this share of that time."""
PROBE_INTERVAL_S: Final = 0.1
RESTART_DELAYS_S: Final = (0.0, 0.0, 0.2, 0.4, 0.8)
"""The delay before each restart that follows no progress. One more exit is a crash loop."""
SESSION_S: Final = 1.0
"""The time after which a member without a connection is expired, if the service makes no progress."""
MAX_PATIENCES: Final = 10
"""The limit on a whole run, as a multiple of the time that it may spend without progress."""
WRAPPER_SHARE: Final = 1 / 2
"""The share of the grace period after which all processes get SIGTERM, because a wrapper may not forward it."""
MAX_EVENTS: Final = 50_000
MAX_PROBE_LINES: Final = 20_000


class Run:
    """A service and its broker. The methods raise `NotChecked`. Call `close` to end the service."""

    def __init__(self, service: Service, baseline: Baseline, broker: Broker) -> None:
        self.service, self.baseline, self.broker = service, baseline, broker
        self.records: list[Fed] = []
        self.fed: dict[int, Fed] = {}
        self.events: list[Event] = []
        self.notes: list[tuple[int, str]] = []
        self.output = ServiceOutput(service.redact)
        self.instances: dict[int, Instance] = {}
        self.consumption = Consumption(baseline.groups, has_random_groups=baseline.has_random_groups)
        self.fault_note: tuple[int, str] | None = None
        """The note of the latest fault that has fired."""
        self.interrupted: set[int] = set()
        """The inputs that were in progress when a request to a dependency met a fault."""
        self.remarks: list[str] = []
        """What the report should say about the scenario."""
        self.obstacle = ""
        """The reason why the fault could not be carried out, if the run went on without it."""
        self.unexercised = ""
        """Why nothing shows that the fault met any work, and what to change."""
        self.variants: dict[str, Callable[[Run], None]] = {}
        """Further runs that try the fault at other moments, each by a phrase such as `after a fetch`."""
        self.sequel: Callable[[Run], None] | None = None
        """Drives a further run, if this one could not do all its work."""
        self.held_dead_letters = ""
        """The dead letter topic whose writes were held and discarded."""
        self.on_wait: Callable[[], None] | None = None
        """Is called again and again while the run waits for the service. It may raise to interrupt the scenario."""
        self.result = RunRecord((), ())
        """The latest record. `RunRecord` describes the attributes that follow."""
        self.faults: set[FaultKind] = set()
        self.idle: Sequence[Content] = ()
        self.excused: set[int] = set()
        self.behaviour = ""
        self.has_outlived_sigterm = False
        self._snapshots: list[Snapshot] = []
        self._fed_at_stop: frozenset[int] | None = None
        self.exits = self.fired = self._exits_in_a_row = 0
        self._probed: list[Content] = []
        self._members: dict[str, set[str]] = defaultdict(set)
        self._producers: dict[str, set[str]] = defaultdict(set)
        """The connections of each member ID and each transactional ID."""
        self._closed: set[str] = set()
        self._fault_text = ""
        self._event_s = self._progress_s = self._next_probe_s = self._next_expiry_s = time.monotonic()
        self.deadline_s = self._progress_s + MAX_PATIENCES * self.patience_s

    @property
    def patience_s(self) -> float:
        """The time without progress after which the service is stuck."""
        return self.service.timeout_s + self.baseline.start_s + max(self.baseline.commit_s, self.baseline.gap_s)

    @property
    def idle_s(self) -> float:
        """The time since the last progress."""
        return time.monotonic() - self._progress_s

    @property
    def is_fetching(self) -> bool:
        """Whether the service has fetched from an input topic since it was last started."""
        return any(topic in self.broker.partition_counts for topic, _ in self.consumption.starts)

    def shell(self, option: str, command: str) -> str:
        """Run the command of `--probe` or `--reset`, which does not pass through the proxy, and return its output."""
        environment, dependencies = self.broker.environment, self.service.dependencies
        on_wait = None
        if dependencies is not None:
            environment = dependencies.shell_environment(environment)
            on_wait = partial(dependencies.answer_pings, self.instances.values())
        output: str = run_shell(option, command, environment, self.service.timeout_s, on_wait)
        return output

    def note(self, text: str) -> None:
        """Add a line to the timeline."""
        self.notes.append((time.time_ns() // 1_000_000, text))

    def note_progress(self) -> None:
        """Restart the time after which the service is stuck."""
        self._progress_s, self._exits_in_a_row = time.monotonic(), 0

    # --- Input and faults ---

    def feed(self, indexes: Iterable[int]) -> None:
        """Write those of the inputs that were not written yet."""
        self.feed_records([(self.baseline.inputs[index], index) for index in indexes if index not in self.fed])

    def feed_records(self, records: Sequence[tuple[Input, int | None]]) -> None:
        """Write records, each given with its position among the inputs."""
        if records:
            self.note(f"the input topic gets {counted(len(records), 'record')}")
            self.note_progress()
        for partition in dict.fromkeys(item.partition for item, _ in records):
            batch = [(item, index) for item, index in records if item.partition == partition]
            first = self.broker.feed(partition, [item.message for item, _ in batch])
            for offset, (item, index) in enumerate(batch, first):
                is_odd = index is None or item is not self.baseline.inputs[index]
                self.records.append(Fed(item.source, partition, offset, item.content, index, is_odd))
        self.fed = {record.index: record for record in self.records if record.index is not None}

    def add_fault(self, description: str, **fault: Any) -> None:
        """Add a fault, as `crash-test/fault` defines it. The timeline gets the description when it first fires."""
        self._fault_text = description
        self.broker.control.call("crash-test/fault", **fault)

    def release(self, *, discard: bool) -> None:
        """End the fault, and handle or discard the requests that it holds."""
        self.broker.control.call("crash-test/release", discard=discard)

    def outage(self, seconds: float) -> None:
        """Let the broker refuse connections, and return when it accepts them again."""
        self.note("the broker drops that request, closes all connections and refuses new ones")
        self.broker.control.call("crash-test/outage", seconds=seconds)
        self.note("the broker accepts connections again")
        self._next_expiry_s = time.monotonic() + self.service.timeout_s / 3  # live members need time to reconnect

    # --- Processes ---

    def start(self, number: int = 1) -> None:
        """Start an instance."""
        if number > 1:
            self.faults.add("second-instance")
        elif self._fed_at_stop is not None and not self.instances:
            self._prepare_restart()
        self.note(f"{_name(number)} starts")
        environment = {"PYTHONUNBUFFERED": "1", **self.broker.environment, INSTANCE_VARIABLE: str(number)}
        if self.service.dependencies is not None:
            environment = self.service.dependencies.service_environment(environment)
        self.instances[number] = Instance(
            self.service.dependencies.lock_descriptors if self.service.dependencies else ()
        )
        self.instances[number].start(self.service.command, environment, self.output.begin(f"[{_name(number)} starts]"))

    def ensure_started(self) -> None:
        """Start the service unless it runs."""
        if not self.instances:
            self.start()

    def _prepare_restart(self) -> None:
        self.faults.add("stop")
        self.take_snapshot(self._fed_at_stop)
        self.consumption.restart()
        if self.baseline.has_random_groups:  # a group that is new after a restart cannot have run before
            self.broker.assume_earlier_runs(sorted(frozenset().union(*self.baseline.groups.values())))

    def kill(self, number: int = 1, text: str = "is killed") -> None:
        """Kill an instance, and do at once what the session timeout and the transaction timeout would do."""
        if number not in self.instances:
            return
        self.instances[number].kill()
        del self.instances[number]
        self.note(f"{_name(number)} {text}")
        if not self.instances:
            self.release(discard=True)
            self.broker.control.call("crash-test/expire")
            self.broker.abort_transactions(())
            self._poll()
            self._read_offsets()
            self._fed_at_stop = frozenset(self.fed)

    def stop(
        self,
        number: int = 1,
        *,
        wait_s: float | None = None,
        is_kill_due: Callable[[float], bool] = lambda _: False,
        after_signal: Callable[[], None] = lambda: None,
        why: str = "",
    ) -> None:
        """Send SIGTERM to an instance, and kill it if it does not exit.

        Args:
            wait_s: The time until the kill, if the instance need not exit. Otherwise it must within `--timeout`.
            is_kill_due: Gets the time since the signal again and again, and returns true for a kill.
        """
        instance, grace_s = self.instances.get(number), wait_s or self.service.timeout_s
        if instance is None or self.baseline.ignores_sigterm:
            self.kill(number)
            return
        self.note(f"{_name(number)} gets SIGTERM{why}")
        instance.terminate(others_after_s=grace_s * WRAPPER_SHARE)
        signalled_s = time.monotonic()
        after_signal()
        while not (has_stopped := instance.has_stopped()) and (waited_s := time.monotonic() - signalled_s) < grace_s:
            self._poll()
            if is_kill_due(waited_s):
                self.kill(number, "is killed, as at the end of its grace period")
                return
            if self.on_wait is not None:
                self.on_wait()
            time.sleep(POLL_S)
        self.kill(number, _exit_text(instance) if has_stopped else f"still runs after {grace_s:g} s, and is killed")
        self.has_outlived_sigterm |= not has_stopped and wait_s is None

    def close(self) -> None:
        """Kill all instances."""
        for instance in self.instances.values():
            instance.kill()
        self.instances.clear()

    # --- Waiting ---

    def until(self, condition: Callable[[], object], idle_s: float | None = None, *, restarts: bool = True) -> bool:
        """Wait for a condition, and return whether it holds.

        Give up after `idle_s` without progress, and in a crash loop. Without `restarts`, give up at the first exit.
        """
        self._progress_s = first_exit_s = time.monotonic()
        while True:
            self._poll()
            if condition():
                return True
            if self.on_wait is not None:
                self.on_wait()
            for number, instance in list(self.instances.items()):
                if instance.exit_code is not None:
                    self.exits += 1
                    self.kill(number, _exit_text(instance))
                    if not self._exits_in_a_row:
                        first_exit_s = time.monotonic()
                    is_slow_loop = time.monotonic() > first_exit_s + self.patience_s
                    if not restarts or is_slow_loop or self._exits_in_a_row >= len(RESTART_DELAYS_S):
                        return False
                    time.sleep(RESTART_DELAYS_S[self._exits_in_a_row])
                    self._exits_in_a_row += 1
                    self._progress_s = time.monotonic()
                    self.start(number)
            if not self.instances or self.idle_s > (self.patience_s if idle_s is None else idle_s):
                return False
            if time.monotonic() > self.deadline_s:
                raise NotChecked(f"the run did not end within {MAX_PATIENCES * self.patience_s:.0f} s")
            self._expire_disconnected()
            silent_s = min(self.idle_s, time.monotonic() - self._event_s)
            time.sleep(min(max(POLL_SHARE * silent_s, POLL_S), MAX_POLL_S))

    def _poll(self) -> None:
        events = self.broker.new_events()
        self.events += events[: max(MAX_EVENTS - len(self.events), 0)]
        if events:
            self._event_s = time.monotonic()
        was_fetching = self.is_fetching
        for event in events:
            self.consumption.observe(event)
            match event:
                case Member():
                    self._members[event.member].add(event.connection)
                case Begin() | End():
                    self._producers[event.transactional_id].add(event.connection)
                case Closed():
                    self._closed.add(event.connection)
        if self.is_fetching and not was_fetching:
            self._progress_s = time.monotonic()
        # A transaction's offsets become visible some time after its last request.
        if (self._producers and any(self.uncommitted().values())) or any(isinstance(e, Commit) for e in events):
            self._read_offsets()
        if (dependencies := self.service.dependencies) is not None and dependencies.lock_descriptors:
            has_handled_input = bool(self.fed) and self.has_committed_all()
            dependencies.guard_originals(self.instances.values(), has_handled_input=has_handled_input)
        if self._fault_text:
            status = self.broker.control.call("crash-test/status")
            if status["fired"] and not self.fired:
                self.fault_note = status["first_ms"], self._fault_text.replace(HELD_COMMIT, status["commit"])
                self.notes.append(self.fault_note)
            self.fired = status["fired"]

    def _expire_disconnected(self) -> None:
        """End the sessions and transactions of clients that have no connection, which may block the others."""
        if self.idle_s < SESSION_S or time.monotonic() < self._next_expiry_s:
            return
        self._next_expiry_s = time.monotonic() + SESSION_S
        if members := [member for member, connections in self._members.items() if connections <= self._closed]:
            self.broker.control.call("crash-test/expire", members=members)
        connected = [name for name, connections in self._producers.items() if connections - self._closed]
        if len(connected) < len(self._producers):
            self.broker.abort_transactions(connected)

    # --- Offsets and effects ---

    def _read_offsets(self) -> None:
        for group in sorted(set().union(*self.consumption.groups.values())):
            advanced = self.consumption.update(group, self.broker.committed(group))
            if any(self._is_followed(topic) for topic, _ in advanced):
                self.note_progress()

    def _is_followed(self, topic: str) -> bool:
        """Return whether the service must commit a topic. It may read its own output only to restore its state."""
        if topic in self.broker.partition_counts:
            return True
        is_left = any(name == topic and count for (name, _), count in self.baseline.uncommitted.items())
        if self.baseline.evidence.clean and topic in self.baseline.outputs:
            is_left |= topic not in self.baseline.first_groups
        idle = clean[0].idle if (clean := self.baseline.evidence.clean) else self.idle
        is_noise = topic in self.service.ignored_topics or any(content.place == topic for content in idle)
        return topic in self.consumption.topics and not is_left and not is_noise

    def uncommitted(self) -> dict[Partition, int]:
        """Return the number of records that the service has yet to commit in each partition."""
        ends = ((partition, end) for partition, end in self.broker.ends.items() if self._is_followed(partition[0]))
        return {partition: max(end - self.consumption.position(partition), 0) for partition, end in ends}

    def has_committed_all(self) -> bool:
        """Return whether the service has committed as much as it does in a clean run."""
        allowed: Mapping[Partition, int] = self.baseline.uncommitted
        return all(count <= allowed.get(partition, 0) for partition, count in self.uncommitted().items())

    def has_fetched_all(self) -> bool:
        """Return whether the running service has received all its records."""
        return all(self.consumption.has_fetched(p, self.broker.ends[p]) for p in self.uncommitted())

    def committed_inputs(self) -> frozenset[int]:
        """Return the inputs that the service will not read again."""
        return frozenset(i for i, fed in self.fed.items() if fed.offset < self.consumption.position(fed.partition))

    def has_skipped(self) -> bool:
        """Return whether the service is past an input that it never fetched."""
        record = self.record()
        return any(not record.fetches[index] for index in record.committed)

    def take_snapshot(self, fed: frozenset[int] | None = None) -> None:
        """Keep the current effects for the record."""
        self._next_probe_s = 0.0
        self.broker.output(is_exact=True)
        self._snapshots.append(
            Snapshot(self.effects(), frozenset(self.fed) if fed is None else fed, self.committed_inputs())
        )

    def record(self, *, is_final: bool = False) -> RunRecord:
        """Read the effects, and return the record of the run so far."""
        effects, inputs = self.effects(is_final=is_final), self.broker.partition_counts.keys()
        self.result = RunRecord(
            inputs=tuple(self.records),
            effects=effects,
            deliveries=tuple(self.consumption.deliveries),
            commits={partition: self.consumption.position(partition) for partition in self.uncommitted()},
            groups={topic: len(groups) for topic, groups in self.baseline.groups.items() if len(groups) > 1},
            faults=frozenset(self.faults),
            idle=self.idle,
            snapshots=tuple(self._snapshots),
            consumed=frozenset(self.consumption.topics - inputs),
            backlog=frozenset({topic for (topic, _), count in self.uncommitted().items() if count} - inputs),
            excused=frozenset(self.excused),
            behaviour=self.behaviour,
            grace_s=self.service.timeout_s if self.has_outlived_sigterm else None,
            ended_s=time.time(),
        )
        return self.result

    def effects(self, *, is_final: bool = False) -> list[Content]:
        """Return the output records, the probe's lines, and the rows and requests of the dependencies.

        Only the final probe must succeed. Before that, the service may lock its database or not have created it yet.
        """
        if is_final or time.monotonic() > self._next_probe_s:
            began_s = time.monotonic()
            with suppress(*(() if is_final else (NotChecked,))):
                self._probed = self._read_outside_kafka(is_final=is_final)
            self._next_probe_s = time.monotonic() + max(PROBE_INTERVAL_S, time.monotonic() - began_s)
        return [*self.broker.output(is_exact=is_final), *self._probed]

    def probe_now(self) -> bool:
        """Read the effects outside Kafka again, and return whether that has succeeded."""
        try:
            self._probed = self._read_outside_kafka(is_final=False)
        except NotChecked:
            return False
        self._next_probe_s = time.monotonic() + PROBE_INTERVAL_S
        return True

    def _read_outside_kafka(self, *, is_final: bool) -> list[Content]:
        effects = self.service.dependencies.effects(is_final=is_final) if self.service.dependencies else []
        if self.service.probe is not None:
            lines = self.shell("--probe", self.service.probe)
            if lines.count("\n") > MAX_PROBE_LINES:
                raise NotChecked(f"--probe printed more than {MAX_PROBE_LINES} lines")
            effects += probe_lines(lines)
        return effects


def _name(number: int) -> str:
    return "the service" if number == 1 else "the second instance"


def _exit_text(instance: Instance) -> str:
    code = instance.exit_code or 0
    with suppress(ValueError):
        return f"is ended by {signal.Signals(-code).name}"
    return f"exits with code {code}"
