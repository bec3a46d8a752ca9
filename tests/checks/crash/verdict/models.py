"""Model services, and the records of their runs, for tests of the verdict that start no process.

A model is a function from what a service handled to its effects. It gets a list of lifetimes of its process, each a
list of batches of inputs.
"""

import json
import os
import random
import uuid
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise

from blumfeld.checks.crash.verdict.content import PROBE, Content
from blumfeld.checks.crash.verdict.history import RESTART_SHARES
from blumfeld.checks.crash.verdict.judge import judge
from blumfeld.checks.crash.verdict.outcome import Evidence
from blumfeld.checks.crash.verdict.record import Delivery, Fed, RunRecord, Snapshot

SEEDS = range(int(os.environ.get("VERDICT_SEEDS", "4")))
NOW_S = 1_800_000_000
CUSTOMERS = ["ana", "ben", "chi", "dev"]
CENTS = [1507, 1853, 821, 3990, 2329, 2753, 1091, 761, 643, 401, 2351, 3119]
ORDERS = [
    {"id": f"o-{n + 1}", "customer": CUSTOMERS[n % 4], "cents": cents, "state": ["new", "paid", "sent"][n // 4]}
    for n, cents in enumerate(CENTS)
]
ALL = list(range(len(ORDERS)))
_ids = random.Random(0)


def new_id():
    return str(uuid.UUID(int=_ids.getrandbits(128)))


def effect(place, value, key=None):
    parsed = _parse(place, key, value if isinstance(value, str) else json.dumps(value))
    return Content(place, dict(parsed.fields), parsed.text)  # The verdict distinguishes equal effects by identity.


@lru_cache(maxsize=4096)
def _parse(place, key, value):
    return Content.of(place, {"key": key, "value": value})


def flat(lives):
    return [order for life in lives for batch in life for order in batch]


def each(place, render):
    """Return a model that writes `render(order, row number)` for each order."""
    return lambda lives: [effect(place, render(order, row)) for row, order in enumerate(flat(lives), 1)]


def both(*models):
    return lambda lives: [found for model in models for found in model(lives)]


def per_customer(render):
    """Return a model with one row for each customer, whose value is `render(orders)`."""

    def model(lives):
        groups = {name: [order for order in flat(lives) if order["customer"] == name] for name in CUSTOMERS}
        return [effect(PROBE, f"{name}|{render(orders)}") for name, orders in groups.items() if orders]

    return model


def cents(orders):
    return sum(order["cents"] for order in orders)


def running_totals(lives, *, names_order=False, per_batch=False):
    totals, effects = {}, []
    for batch in (batch for life in lives for batch in life):
        updates = {}
        for position, order in enumerate(batch):
            name = order["customer"]
            totals[name] = totals.get(name, 0) + order["cents"]
            value = {"balance": totals[name]} | ({"order": order["id"]} if names_order else {})
            updates[name if per_batch else position] = effect("totals", value, name)
        effects += updates.values()
    return effects


def manifests(lives):
    batches = (batch for life in lives for batch in life if batch)
    return [effect("manifests", {"orders": [order["id"] for order in batch], "size": len(batch)}) for batch in batches]


def digests(lives):
    parts = ([o for o in batch if o["customer"] == name] for life in lives for batch in life for name in CUSTOMERS)
    return [effect("digests", {"orders": [o["id"] for o in part]}, part[0]["customer"]) for part in parts if part]


def forgetful(model):
    """Return a model that loses its state with each process."""
    return lambda lives: [found for life in lives for found in model([life])]


def deduplicating(model):
    def without_repeats(lives):
        seen = set()
        return model([[[o for o in b if not (o["id"] in seen or seen.add(o["id"]))] for b in life] for life in lives])

    return without_repeats


invoices = each("invoices", lambda order, _: {"id": new_id(), "at": NOW_S, "order": order["id"]})
rows = each(PROBE, lambda order, row: f"{row}|{order['id']}|{order['cents']}")
totals = per_customer(cents)
states = per_customer(lambda orders: orders[-1]["state"])


class ModelRunner:
    """Runs a model as the crash test runs a service. Inputs are given as indexes into `orders`."""

    def __init__(self, model, orders=ORDERS, *, batch_size=3, vary=lambda record: record, **options):
        _ids.seed(0)  # so that no test depends on those before it
        self._vary = vary
        self.model, self.orders, self._batch_size, self.inputs = model, orders, batch_size, []
        for index, order in enumerate(orders):
            partition = "orders", CUSTOMERS.index(order["customer"]) % 2
            offset = sum(fed.partition == partition for fed in self.inputs)
            self.inputs.append(
                Fed(f"line {index}", partition, offset, effect("orders", order, order["customer"]), index)
            )
        one, two = ([fed.index for fed in self.inputs if fed.partition[1] == number] for number in (0, 1))
        second = self.run(two[:2] + one + two[2:], snapshots=[Snapshot(self.effects(two[:2]), frozenset(two[:2]))])
        self.evidence = Evidence([self.run(one + two, idle=model([])), second], **options)

    def effects(self, *lives, size=None):
        size = size or self._batch_size
        return self.model(
            [[[self.orders[i] for i in life[at : at + size]] for at in range(0, len(life), size)] for life in lives]
        )

    def run(self, *lives, again=(), extra=(), uncommitted=(), faults=(), size=None, **record):
        """Return the record of a run that handled these inputs. Those in `again` were fetched twice."""
        handled = [index for life in lives for index in life]
        fetched = [fed for fed in self.inputs for _ in range(max(handled.count(fed.index), 1 + (fed.index in again)))]
        commits = {fed.partition: fed.offset + 1 for fed in self.inputs}
        commits |= {self.inputs[index].partition: self.inputs[index].offset for index in uncommitted}
        result = RunRecord(
            inputs=self.inputs,
            effects=[*self.effects(*lives, size=size), *extra],
            deliveries=[Delivery(fed.partition, fed.offset, fed.offset + 1) for fed in fetched],
            commits=commits,
            faults=frozenset([*faults, *["stop"] * (len(lives) > 1)]),
            ended_s=NOW_S,
            **record,
        )
        return self._vary(result)

    def stepwise(self, restart_shares=()):
        """Return the record of a run that gets one input at a time."""
        count = len(self.orders)
        starts = [0, *(int(share * count) for share in restart_shares)]

        def lives(end):
            return [range(a, min(b, end)) for a, b in pairwise([*starts, count]) if a < end]

        snapshots = [Snapshot(self.effects(*lives(end), size=1), frozenset(range(end))) for end in range(1, count + 1)]
        return self.run(*lives(count), size=1, snapshots=snapshots)

    def judge(self, record, second_run=None):
        """Return the outcomes after all the experiments that they need."""
        repeat = None
        while True:
            outcomes = judge(self.evidence, record, repeat)
            needs = {outcome.needs for outcome in outcomes} - {None}
            if not needs:
                return outcomes
            if needs & {"stepwise", "stepwise-again"}:
                self.evidence = replace(self.evidence, stepwise=self.stepwise())
            elif "restart" in needs:
                self.evidence = replace(self.evidence, restart=self.stepwise(RESTART_SHARES))
            else:
                repeat = second_run or record

    def results(self, *lives, **record):
        return {outcome.result for outcome in self.judge(self.run(*lives, **record))}
