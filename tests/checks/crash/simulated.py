"""A whole crash test in virtual time, with a model in place of the service, its broker and the proxy."""

import json
from collections import defaultdict
from contextlib import nullcontext
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from blumfeld.checks.crash import clean_runs, run, scenarios, second_instance, sigterm
from blumfeld.checks.crash.baseline import Service
from blumfeld.checks.crash.check import Check
from blumfeld.checks.crash.dependencies import sweep
from blumfeld.checks.crash.dependencies.traffic import Hit, Request, Trap
from blumfeld.checks.crash.inputs import Input
from blumfeld.checks.crash.verdict.content import Content
from blumfeld.client.producing import Message
from blumfeld.control.evidence.events import Commit, End, Member, Position, Read

ORDERS = [f"o-{101 + number}" for number in range(12)]


@dataclass(frozen=True)
class Traits:
    """How the service behaves. By default, it writes and commits each order at once, and stops at once."""

    place: str = "invoices"
    has_api: bool = False
    has_transactions: bool = False
    billed: tuple[str, ...] = tuple(ORDERS)
    buffer_s: float = 0.0
    notices_sigterm_after_s: float = 0.0
    commits_early_at: str = ""
    """The bug: at `sigterm` or `revoke`, it commits the orders that it has not written."""
    write_timeout_s: float = float("inf")
    """The time after which it gives up on a held write, and stores the orders as failed."""
    evades_faults: bool = False
    ignored_topic: str = ""
    """A further input topic, which it does not read."""


class Clock:
    now_s = 1_800_000_000.0

    def time(self):
        return self.now_s

    monotonic = time

    def time_ns(self):
        return int(self.now_s * 1e9)

    def sleep(self, seconds):
        self.now_s += seconds


class Api:
    """The dependencies and their proxy."""

    names, lock_descriptors, routine = ("API_URL",), (), ()

    def __init__(self):
        self.proxy, self.errors = self, {}
        self.reset()

    def reset(self):
        self.trap, self.is_holding = Trap("hold"), False

    def arm(self, trap):
        self.trap = trap
        return trap

    def disarm(self, _=None):
        self.trap.numbers, self.is_holding = {}, False

    release = disarm

    def holds_request(self, clock):
        request = Request("API_URL", 1)
        if not self.is_holding and self.trap.count(request, None, clock.now_s, is_routine=False):
            self.trap.hit, self.is_holding = Hit(request, 1, int(clock.now_s * 1000)), True
        return self.is_holding

    def watching(self, _):
        return nullcontext()

    def used_by_topic(self):
        return {"orders": self.names}

    def _nothing(self, *_, **__):
        return set()

    open = unused_copies = learn_routine = pin_updated_rows = consumed_tables = unmatched_tables = _nothing
    service_environment = _nothing

    def effects(self, is_final):
        return []


class Process:
    """An instance of the service. Only the first one handles records."""

    def __init__(self, broker):
        self._broker, self._traits, self._clock = broker, broker.traits, broker.clock
        self._positions, self._buffer = dict(broker.offsets), []
        self._write_s = self._stop_s = float("inf")
        self.exit_code = None

    def start(self, *_):
        if self._broker.processes and self._traits.commits_early_at == "revoke":
            self._broker.processes[0].commit()
        self._broker.processes.append(self)
        self._broker.emit(Member, group="billing", member=str(id(self)), static=False, is_join=True)
        for (topic, number), offset in self._positions.items():
            self._broker.emit(Position, topic=topic, partition=number, offset=offset)

    def terminate(self, others_after_s):
        self._stop_s = self._clock.now_s + self._traits.notices_sigterm_after_s

    def has_stopped(self):
        is_done = not self._buffer or self._traits.commits_early_at == "sigterm"
        if self._clock.now_s >= self._stop_s and is_done:
            self.commit()
            self.exit_code = 0
        return self.exit_code is not None

    def kill(self):
        self._broker.processes.remove(self)

    def work(self):
        for (topic, number), start in self._positions.items():
            if records := self._broker.logs[topic, number][start:]:
                end = self._positions[topic, number] = start + len(records)
                self._broker.emit(
                    Read, topic=topic, topic_id="", partition=number, offset=start, end=end, read_committed=True
                )
                self._buffer += (o for r in records for o in self._traits.billed if r.value == _value(o))
                self._write_s = min(self._write_s, self._clock.now_s + self._traits.buffer_s)
        if self._clock.now_s >= self._write_s + self._traits.write_timeout_s:
            self._broker.store(self._buffer, status="failed")
            self._buffer = []
        if self._clock.now_s >= self._write_s and (not self._buffer or self._broker.write(self._buffer)):
            self._buffer, self._write_s = [], float("inf")
            self.commit()

    def commit(self):
        for (topic, number), offset in self._positions.items():
            if offset > self._broker.offsets[topic, number]:
                self._broker.offsets[topic, number] = offset
                self._broker.emit(
                    Commit,
                    group="billing",
                    member="",
                    transactional_id="",
                    topic=topic,
                    partition=number,
                    offset=offset,
                )
        if self._traits.has_transactions:
            self._broker.emit(End, committed=True, transactional_id="billing", api="END_TXN")


class Broker:
    """The broker of one run. It takes every fault for a hold of the output."""

    def __init__(self, traits, clock, api):
        self.traits, self.clock, self._api = traits, clock, api
        self.control = SimpleNamespace(call=self._call)
        self.environment, self.ends, self.logs = {}, {}, defaultdict(list)
        self.offsets = {("orders", 0): 0, ("orders", 1): 0}
        self.processes, self._events, self._output = [], [], []
        self._has_fault = self._has_fired = False

    def emit(self, kind, **values):
        client = dict.fromkeys(("connection", "client_id", "software", "version"), "")
        self._events.append(kind(**client, own=False, at_ms=int(self.clock.now_s * 1000), sequence=0, **values))

    def write(self, orders):
        """Store the effects of some orders unless they are held, and return whether they are stored."""
        if not self.traits.evades_faults:
            self._has_fired |= self._has_fault
            if self._has_fault or (self._api and self._api.holds_request(self.clock)):
                return False
        self.store(orders)
        return True

    def store(self, orders, status="billed"):
        values = (json.dumps({"order": order, "status": status}) for order in orders)
        self._output += (Content.of(self.traits.place, {"value": value}) for value in values)

    def _call(self, route, **_):
        if route in ("crash-test/fault", "crash-test/release"):
            self._has_fault = route == "crash-test/fault"
        return {"fired": int(self._has_fired), "first_ms": int(self.clock.now_s * 1000), "commit": ""}

    def prepare(self, partitions, _):
        self.partition_counts = partitions

    def feed(self, partition, messages):
        self.logs[partition] += messages
        self.ends[partition] = len(self.logs[partition])
        return self.ends[partition] - len(messages)

    def new_events(self):
        for process in self.processes[:1]:
            process.work()
        events, self._events = self._events, []
        return events

    def committed(self, _):
        return self.offsets

    def assigned_members(self, _):
        return {str(id(process)) for process in self.processes}

    def output(self, is_exact):
        return list(self._output)

    def seeded_end(self, _):
        return 0

    def abort_transactions(self, _):
        pass

    def content_of(self, topic, message):
        return Content.of(topic, {"value": message.value and message.value.decode(errors="replace")})


def _value(identifier):
    return json.dumps({"id": identifier}).encode()


def crash_test(scenario, **behaviour):
    """Return the report of one scenario for a service with these `Traits`."""
    traits, clock, brokers = Traits(**behaviour), Clock(), []
    api = Api() if traits.has_api else None
    topics = {traits.ignored_topic: ["r-1", "r-2", "r-3", "r-4"]} if traits.ignored_topic else {}
    topics["orders"] = ORDERS

    def start_broker():
        brokers.append(Broker(traits, clock, api))
        return nullcontext(brokers[-1])

    def read_inputs(broker):
        inputs = []
        for topic, identifiers in topics.items():
            for line, identifier in enumerate(identifiers):
                message = Message(
                    key=identifier.encode(), value=_value(identifier), headers=[("v", b"1")], partition=line % 2
                )
                inputs.append(Input(topic, f"{topic}.jsonl:{line + 1}", message, broker.content_of(topic, message)))
        return inputs

    service = Service(["billing"], probe=None, reset=None, is_exactly_once=False, timeout_s=10, dependencies=api)
    check = Check(
        service, dict.fromkeys(topics, 2), start_broker, read_inputs, [scenario], [], [], print, lambda *_: None
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run, "Instance", lambda _: Process(brokers[-1]))
        for module in clean_runs, run, scenarios, second_instance, sigterm, sweep:
            patch.setattr(module, "time", clock)
        check.run()
    return check.report


def not_exercised(report):
    """Return the notes about faults that met nothing."""
    return [entry["note"] for entry in report.to_json()["notes"] if entry["note"].startswith("not exercised: ")]
