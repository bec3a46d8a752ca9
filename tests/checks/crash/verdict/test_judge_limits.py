"""The rules of the verdict at their limits: runs that a rule covers, and the nearest ones that it does not."""

from dataclasses import replace
from functools import partial

import pytest

from blumfeld.checks.crash.verdict.content import PROBE
from blumfeld.checks.crash.verdict.judge import judge
from blumfeld.checks.crash.verdict.record import Fed, Snapshot
from tests.checks.crash.verdict.models import (
    ALL,
    ORDERS,
    ModelRunner,
    both,
    cents,
    each,
    effect,
    flat,
    invoices,
    per_customer,
    running_totals,
)

ERROR, ONCE, SECOND = {"faults": ["error"]}, {"is_exactly_once": True}, {"faults": ["second-instance"]}
RESTART, REDELIVERY = [ALL[:6], ALL[6:]], [ALL[:6], ALL[5:]]
NUMBERED = {"orders": [order | {"id": n} for n, order in enumerate(ORDERS, 1)]}
LATER = "(table later)"


def without(*indexes):
    return [[index for index in ALL if index not in indexes]]


def extra(place, *values):
    return {"extra": [effect(place, value) for value in values]}


def letters(*indexes):
    return ERROR | extra("orders.dead", *(ORDERS[index]["id"] for index in indexes))


def odd(*excused):
    return ERROR | {"excused": frozenset(excused)}


def marked(text, place="out", indexes=ALL):
    """Return a model that writes the ID and a fixed text for some of the inputs."""
    chosen = [ORDERS[index] for index in indexes]
    return lambda lives: [effect(place, f"{order['id']}|{text}") for order in flat(lives) if order in chosen]


def sent(place="out", **values):
    """Return the effects that `marked` would have with other texts. `o6="a"` is for the input with the index 5."""
    return extra(place, *(f"o-{name[1:]}|{value}" for name, value in values.items()))


def per_life(render, place="out"):
    return lambda lives: [
        effect(place, {"order": order["id"], **render(number, order)})
        for number, life in enumerate(lives, 1)
        for order in flat([life])
    ]


def carts(lives):
    """Keep a row for each customer from the first order on. The last order of `ben` removes his."""
    rows = per_customer(lambda orders: "" if ORDERS[9] in orders else "open")(lives)
    return [*invoices(lives), *(row for row in rows if row.text.endswith("open"))]


def mails(lives):
    return [effect("mails", {"reference": order["id"].encode().hex() + "x"}) for order in flat(lives)]


def lacking(*positions):
    """Return the facts of a run that lacks the effects at these positions."""
    return {"edit": lambda effects: [found for at, found in enumerate(effects) if at not in positions]}


alerts = partial(marked, "alert", "alerts")
means = per_customer(lambda orders: cents(orders) / len(orders))
two_lines = both(marked("first"), marked("second"))
orders_by_number = each("out", lambda order, _: {"id": order["id"]})
OVERTAKEN = {"snapshots": [Snapshot([], frozenset(ALL), frozenset([1]))]}

CASES = {
    # An input that was set aside accounts for its own share of a shared cell.
    "an odd record's update": (running_totals, without(5), odd(5), "explained"),
    "more than an odd record's update": (running_totals, without(5, 9), odd(5), "undecided"),
    "a dead letter's update": (running_totals, without(5), letters(5), "explained: inputs went to orders.dead"),
    "the updates of two dead letters": (running_totals, without(5, 9), letters(5, 9), "explained: inputs went to"),
    # Batches can merge or add the earlier values of a running total, but not change the last.
    "a merged update": (running_totals, [ALL], lacking(5), "unknown: the last value of their key is right"),
    "two merged updates": (running_totals, [ALL], lacking(1, 5), "unknown"),
    "a missing last update": (running_totals, [ALL], lacking(9), "lost"),
    "an update that a commit overtook": (running_totals, [ALL], lacking(5) | OVERTAKEN, "lost"),
    "a further update before the last": (
        running_totals,
        [ALL],
        ONCE | ERROR | {"edit": lambda found: [*found[:6], effect("totals", {"balance": 9}, "ben"), *found[6:]]},
        "unknown",
    ),
    # A row that an earlier input left is no new effect.
    "a row that the last input does not remove": (carts, without(9), {}, "lost"),
    "a row that the last input does not remove after an error": (carts, without(9), ERROR, "lost"),
    "a row that never existed": (carts, [ALL], extra(PROBE, "ben|closed"), "unknown"),
    "a further row": (marked("a", PROBE), [ALL], sent(PROBE, o6="b"), "unknown"),
    # Effects that name no input can be dead letters, one for each lost input and each odd record.
    "one nameless letter for two effects of an input": (
        two_lines,
        without(5),
        ERROR | extra("dead", "?"),
        "explained undecided: name no input",
    ),
    "a nameless letter for each place": (
        both(invoices, marked("a")),
        [ALL],
        ERROR | extra("dead", "?") | lacking(0, 13),
        "explained undecided",
    ),
    "a nameless letter for a nameless effect": (mails, without(5), ERROR | extra("dead", "?"), "explained undecided"),
    "a nameless letter for two nameless effects": (mails, without(5, 6), ERROR | extra("dead", "?"), "explained lost"),
    "the nameless letter of an odd record": (
        invoices,
        without(5),
        ERROR | extra("dead", "?") | {"odd_records": 1},
        "explained lost",
    ),
    "a nameless letter beside that of an odd record": (
        invoices,
        without(5),
        ERROR | extra("dead", "?", "!") | {"odd_records": 1},
        "explained undecided",
    ),
    "a nameless effect without an error": (invoices, without(5), extra("dead", "?"), "counter lost"),
    "a letter with a short ID that may be an offset": (
        orders_by_number,
        without(5, 6),
        NUMBERED | ERROR | extra("dead", {"at": 6}),
        "explained lost undecided: may record an error",
    ),
    "a short ID beside an odd record": (
        orders_by_number,
        without(5, 6),
        NUMBERED | odd(0) | extra("dead", {"at": 6}),
        "explained lost",
    ),
    # An effect can move to another input, or depend on one that was set aside.
    "an alert that moves": (
        alerts([0, 1, 2]),
        without(1),
        sent("alerts", o6="alert"),
        "undecided unknown: others took their place",
    ),
    "an alert that moves, and a lost one": (
        alerts([0, 1, 2]),
        without(1, 2),
        sent("alerts", o6="alert"),
        "lost unknown",
    ),
    "an alert that names no input": (alerts([0, 1, 2]), without(1), extra("alerts", "?"), "counter undecided"),
    "an alert that an error moves to another key": (
        alerts([0, 1, 2]),
        without(1),
        ERROR | sent("alerts", o4="alert"),
        "explained undecided: others took their place",
    ),
    "an alert for an odd record": (
        alerts([0, 1, 2]),
        without(1),
        odd(3) | sent("alerts", o4="alert"),
        "explained lost",
    ),
    "an effect that half of the inputs have": (alerts(ALL[:6]), without(1, 9), letters(9), "explained undecided"),
    "an effect that most inputs have": (alerts(ALL[:7]), without(1, 9), letters(9), "explained lost"),
    "an alert beside another key's dead letter": (alerts(ALL[:6]), without(1, 8), letters(8), "explained lost"),
    "an alert whose own input waits for a retry": (
        alerts(ALL[:6]),
        without(1),
        ERROR | extra("again", "o-2") | {"consumed": frozenset(["again"])},
        "explained lost",
    ),
    # A repeat is a finding only if it can be attributed to an input.
    "a repeat in a topic with a record for each input": (mails, REDELIVERY, ONCE, "duplicated"),
    "a repeat in a topic with fewer records": (
        lambda lives: [found for found in mails(lives) if found not in mails([[ORDERS[:1]]])],
        REDELIVERY,
        ONCE,
        "unknown: repeat, but name no input",
    ),
    "a repeat of an effect that few inputs have": (alerts([4, 5, 6]), REDELIVERY, ONCE, "duplicated"),
    # An error makes a dead letter of an effect only where its input has none otherwise.
    "a row in a table that holds other inputs": (
        both(invoices, marked("a", LATER, [0, 1, 2])),
        without(5),
        ERROR | sent(LATER, o6="a"),
        "explained: inputs went to table later",
    ),
    "a row of another form in the input's own table": (
        both(invoices, marked("a", LATER)),
        without(5),
        ERROR | {"extra": [effect(LATER, "o-6|a"), effect(LATER, {"note": "o-6"})]},
        "explained undecided",
    ),
    "a record in a dead letter topic without an error": (invoices, without(5), extra("dlq", "o-6"), "explained"),
    "a record in another topic without an error": (invoices, without(5), extra("later", "o-6"), "explained undecided"),
    "a second record after an error": (
        both(invoices, marked("a")),
        without(5),
        ERROR | extra("out", "o-6|a", "o-6|b"),
        "explained undecided",
    ),
    "a second row that states a failure": (
        both(invoices, marked("a", PROBE)),
        without(5),
        extra(PROBE, "o-6|a", "o-6|failed"),
        "undecided unknown",
    ),
    "a changed row that states a failure without an error": (
        both(invoices, marked("done", PROBE)),
        without(5),
        sent(PROBE, o6="failed"),
        "lost wrong",
    ),
    "a changed number after an error": (
        both(invoices, marked(5, PROBE)),
        without(5),
        ERROR | sent(PROBE, o6=4),
        "undecided unknown",
    ),
    "a shared row with a new word after an error": (
        both(invoices, per_customer(lambda orders: "ok")),
        [ALL],
        ERROR | lacking(5, 13) | extra(PROBE, "ben|held"),
        "undecided unknown",
    ),
    "an earlier status that looks like a failure": (
        both(invoices, per_customer(lambda orders: f"{len(orders)}|{'invalid' if len(orders) < 3 else 'valid'}")),
        [ALL],
        ERROR | lacking(5, 13) | extra(PROBE, "ben|7|invalid"),
        "lost unknown",
    ),
    # Beside an odd record, only other numbers are explained.
    "other numbers beside an odd record": (marked("at 5"), without(5), odd(0) | sent(o6="at 6"), "explained"),
    "another text beside an odd record": (marked("at 5|a"), without(5), odd(0) | sent(o6="at 6|b"), "unknown"),
    # A computed number in a shared row is a repeat if one of its inputs was redelivered.
    "a mean after a redelivery, exactly once": (means, REDELIVERY, ONCE, "duplicated"),
    "a mean after another key's redelivery": (means, [[*ALL, 5]], ONCE | ERROR | {"redelivered": [0]}, "unknown"),
    "a text after a redelivery": (per_customer(lambda orders: "x" * len(orders)), REDELIVERY, ONCE, "unknown"),
    "a copied number after a redelivery": (
        per_customer(lambda orders: orders[-1]["cents"]),
        [[*ALL, 5]],
        ONCE | ERROR | extra("again", "o-6") | {"consumed": frozenset(["again"])},
        "explained unknown",
    ),
    # A counter rises only for the inputs that met the fault.
    "a counter that stays raised after one redelivery": (
        marked(0),
        [ALL[:9]],
        sent(o10=1, o11=1, o12=1) | {"again": [9]},
        "unknown",
    ),
    "a counter of the last input alone": (marked(0), without(11), sent(o12=1), "explained"),
    "a counter that stays raised up to the last input of its topic": (
        both(invoices, marked(0, "out", ALL[:8])),
        [ALL],
        lacking(18, 19) | sent(o7=1, o8=1),
        "wrong",
    ),
    "a counter that returns before the last input": (
        marked(0),
        without(9, 10, 11),
        sent(o10=1, o11=1, o12=2),
        "explained",
    ),
    "a countdown without a redelivery beside one with it": (
        marked(5),
        without(5, 6),
        sent(o6=4, o7=4) | {"again": [5]},
        "unknown",
    ),
    "a duration that one restart changes by chance": (
        per_life(lambda life, order: {"seconds": int(life > 1 and order["id"] == "o-7")}),
        RESTART,
        {},
        "explained",
    ),
    "a number that a restart changes for two inputs": (
        per_life(lambda life, order: {"fee": int(life > 1 and order["id"] in ("o-7", "o-8"))}),
        RESTART,
        {},
        "wrong",
    ),
    # A generation is a new number at each restart, in its own field.
    "a generation beside the same field in another topic": (
        both(per_life(lambda life, _: {"by": life}), per_life(lambda life, _: {"by": 7}, "audit")),
        RESTART,
        {},
        "explained",
    ),
    "a generation that some records lack": (
        per_life(lambda life, order: {"by": life} if order["id"] != "o-1" else {}),
        RESTART,
        {},
        "explained",
    ),
    "the default of a restart in a run without one": (
        per_life(lambda life, order: {"fee": 3 if life == 1 else 9}),
        without(6),
        ERROR | extra("out", {"order": "o-7", "fee": 9}),
        "unknown",
    ),
    # Only a row with another text can be the work that a rebalance has cut.
    "an instance name in a redelivered record": (
        marked("blue"),
        without(5),
        SECOND | sent(o6="green") | {"again": [5]},
        "explained",
    ),
    "an instance number in a redelivered row": (
        marked("w5", PROBE),
        without(5),
        SECOND | sent(PROBE, o6="w9") | {"again": [5]},
        "explained",
    ),
    "a record that a stop leaves with another text": (
        marked("done"),
        without(5),
        sent(o6="pending")
        | {"again": [5], "faults": ["stop"], "snapshots": [Snapshot(sent(o6="pending")["extra"], frozenset(ALL))]},
        "unknown",
    ),
    "an earlier state after a redelivery": (
        per_customer(lambda o: "abc"[len(o) - 1]),
        without(9),
        {"again": [5]},
        "lost",
    ),
}


def record_of(runner, lives, edit=list, odd_records=0, redelivered=None, **facts):
    """Return the record of a run. `edit` changes its effects, and `redelivered` replaces its redeliveries."""
    record = runner.run(*lives, **facts)
    odd_inputs = [Fed("odd", ("orders", 0), 99, effect("orders", "?"), None, is_odd=True)] * odd_records
    if redelivered is not None:
        record = replace(record, deliveries=runner.run(ALL, again=redelivered).deliveries)
    return replace(record, effects=edit(record.effects), inputs=[*record.inputs, *odd_inputs])


@pytest.mark.parametrize("name", CASES)
def test_the_result_of_a_run(name):
    model, lives, facts, expected = CASES[name]
    options = {key: facts[key] for key in facts.keys() & {"orders", "is_exactly_once"}}
    runner = ModelRunner(model, **options)
    outcomes = runner.judge(record_of(runner, lives, **{key: facts[key] for key in facts.keys() - options.keys()}))
    results, _, reason = expected.partition(": ")
    assert {outcome.result for outcome in outcomes} == set(results.split()), [(o.result, o.reason) for o in outcomes]
    assert any(reason in outcome.reason for outcome in outcomes)


def test_a_word_that_the_input_has_states_no_failure():
    orders = [order | {"note": "rejected"} for order in ORDERS]
    runner = ModelRunner(each(PROBE, lambda order, _: f"{order['id']}|done"), orders)
    assert runner.results(*without(5), **ERROR, **sent(PROBE, o6="rejected")) == {"unknown"}


def test_a_row_that_is_replaced_teaches_the_id_but_an_untouched_one_does_not():
    def queue(lives):
        handled = flat(lives)
        waiting = [effect(PROBE, f"{order['id']}|open") for order in ORDERS if order not in handled]
        return [*waiting, *(effect("(table people)", name) for name in ("ana", "ben", "chi"))]

    ownership = ModelRunner(queue).evidence.expectation.ownership
    assert [bool(ownership.owners(row)) for row in queue([])[11:13]] == [True, False]


def test_the_restart_run_is_requested_only_if_a_repeat_does_not_explain_a_total():
    runner = ModelRunner(per_customer(cents))
    evidence = replace(runner.evidence, stepwise=runner.stepwise())
    for lives, needs in [(REDELIVERY, None), ([ALL[:5], ALL[6:]], "restart"), (without(5), None)]:
        assert [outcome.needs for outcome in judge(evidence, runner.run(*lives), None)] == [needs]


@pytest.mark.parametrize(
    ("first", "second", "result"),
    [
        (sent(o6="b|x"), sent(o6="b|y"), "wrong"),
        (sent(o6="b|x"), sent(o6="c|y"), "unknown"),
        (sent(o6="b|x"), sent(o6="a|z", o7="b|x"), "unknown"),
    ],
)
def test_a_second_run_must_give_a_constant_the_same_value_for_the_same_input(first, second, result):
    runner = ModelRunner(marked("a|z"))
    handled = without(5, 6) if len(second["extra"]) == 2 else without(5)
    assert [o.result for o in runner.judge(runner.run(*without(5), **first), runner.run(*handled, **second))] == [
        result
    ]


@pytest.mark.parametrize(("place", "result"), [("out", "wrong"), ("audit", "unknown")])
def test_a_second_run_may_change_a_computed_field_for_any_input_of_the_same_topic(place, result):
    def run(place, index):
        changed = effect(place, {"order": ORDERS[index]["id"], "gross": 1})
        edited = [changed if (e.place, e.fields["value.order"]) == (place, ORDERS[index]["id"]) else e for e in effects]
        return replace(runner.run(ALL), effects=edited)

    gross = partial(per_life, lambda _, order: {"gross": order["cents"] * 3})
    runner = ModelRunner(both(gross("out"), gross("audit")))
    effects = runner.effects(ALL)
    assert [outcome.result for outcome in runner.judge(run("out", 5), run(place, 6))] == [result]


def test_the_restart_run_restarts_after_half_and_three_quarters_of_the_inputs():
    runner = ModelRunner(per_life(lambda life, _: {"by": life}))
    runner.results(*RESTART)
    assert "".join(found.fields["value.by"] for found in runner.evidence.restart.effects) == "111111222333"
