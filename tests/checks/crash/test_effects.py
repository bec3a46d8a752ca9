"""Learning a service's effects from two clean runs, and comparing a third run with them."""

import json
import random
import uuid

import pytest

from blumfeld.checks.crash.verdict.content import PROBE, Content, probe_lines
from blumfeld.checks.crash.verdict.expectation import Expectation

NOW_S = 1_800_000_000
CUSTOMERS = ["ana", "ben", "chi"]
ORDERS = [{"id": f"o-{n}", "customer": CUSTOMERS[n % 3], "cents": 100 + 25 * n} for n in range(1, 13)]
ALL = range(len(ORDERS))


def record(place, value, key=None):
    return Content.of(place, {"key": key, "value": value if isinstance(value, str) else json.dumps(value)})


def learn(first, second, orders=ORDERS, idle=()):
    expectation = Expectation([record("orders", order, order["customer"]) for order in orders], idle, first)
    expectation.confirm(second, NOW_S)
    return expectation


def counts(difference):
    found = {name: len(getattr(difference, name)) for name in ("missing", "repeated", "raised", "changed", "new")}
    return {name: count for name, count in found.items() if count}


def invoices(orders, at=NOW_S):
    return [record("invoices", {"id": str(uuid.uuid4()), "at": at, "order": order["id"]}) for order in orders]


def balances(orders):
    totals = {name: sum(order["cents"] for order in orders if order["customer"] == name) for name in CUSTOMERS}
    return [record(PROBE, f"{name}|{total / 100:.2f}") for name, total in totals.items() if total]


def test_generated_ids_and_the_current_time_are_masked():
    expectation = learn(invoices(ORDERS), invoices(ORDERS))
    assert expectation.masks == {("invoices", "value.id"), ("invoices", "value.at")}
    assert counts(expectation.compare(invoices(ORDERS, NOW_S + 60), ALL)) == {}


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.parametrize(
    "render",
    [
        lambda order, row: {"row": row, "reference": f"inv_{order['id']}", "cents": order["cents"]},
        lambda order, row: f"{row}|{order['id']}|{order['cents']}",
        lambda order, row: f"Billed {'dear ' * (order['cents'] % 3)}{order['customer']} for {order['id'].upper()}.",
    ],
)
def test_exactly_the_dropped_and_the_repeated_inputs_are_named(render, seed):
    chance = random.Random(seed)

    def rows(orders):
        return [record(PROBE, render(order, row)) for row, order in enumerate(chance.sample(orders, len(orders)), 1)]

    dropped, repeated = chance.sample(ALL, 2)
    actual = rows([order for order in ORDERS if order is not ORDERS[dropped]] + [ORDERS[repeated]])
    difference = learn(rows(ORDERS), rows(ORDERS)).compare(actual, ALL)
    assert [effect.owner.inputs for effect in difference.missing] == [(dropped,)]
    assert [effect.owner.inputs for effect in difference.repeated] == [(repeated,)]
    assert counts(difference) == {"missing": 1, "repeated": 1}


def test_a_row_number_is_not_taken_for_a_numeric_id():
    orders = [order | {"id": n} for n, order in enumerate(ORDERS, 1)]

    def rows(orders):
        return [record(PROBE, {"row": row, "order": o["id"], "name": o["customer"]}) for row, o in enumerate(orders, 1)]

    difference = learn(rows(orders[::-1]), rows(orders), orders).compare(rows(orders[1:]), ALL)
    assert [effect.owner.inputs for effect in difference.missing] == [(0,)]


def test_row_numbers_that_a_database_skips_are_no_raised_total():
    def rows(step):
        return [record(PROBE, {"row": n * step, "order": order["id"]}) for n, order in enumerate(ORDERS, 1)]

    assert counts(learn(rows(1), rows(1)).compare(rows(2), ALL)) == {}


def test_filtering_and_fan_out():
    def lines(orders):
        return [record("lines", {"order": o["id"], "line": n}) for o in orders if o["cents"] % 2 for n in (5, 9)]

    expectation = learn(lines(ORDERS), lines(ORDERS))
    assert counts(expectation.compare(lines(ORDERS)[1:], ALL)) == {"missing": 1}
    assert counts(expectation.compare(lines(ORDERS[:4]), range(4))) == {}


@pytest.mark.parametrize(
    ("orders", "expected"),
    [
        (ORDERS + ORDERS[:1], {"raised": 1}),
        (ORDERS[1:], {"changed": 1}),
        ([order for order in ORDERS if order["customer"] != "ana"], {"missing": 1}),
    ],
)
def test_totals(orders, expected):
    assert counts(learn(balances(ORDERS), balances(ORDERS)).compare(balances(orders), ALL)) == expected


def test_a_single_total():
    expectation = learn([record(PROBE, "12")], [record(PROBE, "12")], idle=[record(PROBE, "0")])
    assert counts(expectation.compare([record(PROBE, "14")], ALL)) == {"raised": 1}
    assert counts(expectation.compare([record(PROBE, "11")], ALL)) == {"changed": 1}


def test_an_effect_with_other_content_is_changed_and_not_missing():
    def rows(state):
        return [record(PROBE, {"order": order["id"], "state": state, "retries": len(state) - 2}) for order in ORDERS]

    assert counts(learn(rows("ok"), rows("ok")).compare(rows("again"), ALL)) == {"changed": 12}


def test_a_dead_letter_names_its_input():
    letter = record("dead", {"error": "rejected", "payload": json.dumps(ORDERS[0])})
    assert learn(invoices(ORDERS), invoices(ORDERS)).diverted([*invoices(ORDERS[1:]), letter]) == {0: "dead"}


def test_heartbeats_and_notices_are_not_compared():
    def run(beats):
        return [*invoices(ORDERS), *[record("health", "alive")] * beats, record("lifecycle", "stopped")]

    expectation = learn(run(3), run(3), idle=[record("health", "alive")])
    assert counts(expectation.compare([*run(1), record("lifecycle", "stopped")], ALL)) == {}


def test_an_aggregate_that_is_emitted_irregularly_is_compared_by_its_last_value():
    def updates(*ends):
        return [record("totals", line.text, line.text[:3]) for end in ends for line in balances(ORDERS[:end])]

    expectation = learn(updates(12), updates(4, 8, 12))
    assert counts(expectation.compare(updates(6, 12), ALL)) == {}
    assert counts(expectation.compare(updates(6, 11), ALL)) == {"changed": 1}


def test_effects_that_differ_in_number_are_not_compared():
    expectation = learn(invoices(ORDERS), invoices(ORDERS[3:]))
    assert (expectation.caused, expectation.unstable) == ([], {("invoices", True)})


def test_deeply_nested_and_huge_values_are_only_text():
    assert record("out", "[" * 100_000).fields == {"value": "[" * 100_000}
    assert len(record("out", list(range(100_000))).fields) == 2_000


def test_a_duplicate_in_a_clean_run_does_not_hide_losses():
    def keyed(orders):
        return [record("invoices", {"order": order["id"]}, order["customer"]) for order in orders]

    expectation = learn(keyed(ORDERS + ORDERS[:2]), keyed(ORDERS + ORDERS[5:6]))
    assert counts(expectation.compare(keyed(ORDERS[6:]), ALL)) == {"missing": 6}


def test_heartbeats_that_begin_late_are_neither_effects_nor_lost():
    beats = [record("health", "alive", "billing")] * 3
    assert learn(beats, beats[1:]).caused == []
    expectation = learn([*invoices(ORDERS), *beats], [*invoices(ORDERS), *beats])
    assert counts(expectation.compare(invoices(ORDERS), ALL)) == {}


def test_a_further_dead_letter_without_an_id_is_noticed():
    clean = [*invoices(ORDERS[1:]), record("dead", {"partition": 0, "error": "invalid"})]
    assert learn(clean, clean).anonymous([*clean, record("dead", {"partition": 1, "error": "rejected"})]) == ["dead"]


def test_an_offset_is_not_taken_for_a_short_id():
    orders = [order | {"id": n} for n, order in enumerate(ORDERS, 1)]
    expectation = learn(invoices(orders), invoices(orders), orders)
    assert expectation.diverted([record("dead", {"offset": 3, "payload": json.dumps(orders[6])})]) == {6: "dead"}


def test_a_probe_may_print_one_json_array():
    assert [line.text for line in probe_lines('[{"id": 1},\n{"id": 2}]\n')] == ['{"id": 1}', '{"id": 2}']
