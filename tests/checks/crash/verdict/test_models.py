"""The verdict never accuses a correct model service, and never passes a loss that changes the final effects."""

import random
from functools import partial

import pytest

from blumfeld.checks.crash.verdict.outcome import KINDS
from tests.checks.crash.verdict import models
from tests.checks.crash.verdict.models import CUSTOMERS, SEEDS, ModelRunner, cents, per_customer, running_totals
from tests.checks.crash.verdict.variants import Variant

MODELS = {
    "append to a topic": models.invoices,
    "append rows": models.rows,
    "append without an ID": lambda lives: [
        models.effect("out", str(o["cents"] * 3), o["customer"]) for o in models.flat(lives)
    ],
    "upsert a status": models.states,
    "upsert an amount": per_customer(lambda orders: orders[-1]["cents"]),
    "total": models.totals,
    "total of floats": per_customer(lambda orders: sum(order["cents"] / 100 for order in orders)),
    "total with a count and a mean": per_customer(lambda o: f"{cents(o)}|{len(o)}|{cents(o) / len(o):.3f}"),
    "total with the last order": per_customer(lambda orders: f"{cents(orders)}|{orders[-1]['id']}"),
    "running total": running_totals,
    "running total with the order": partial(running_totals, names_order=True),
    "running total for each batch": partial(running_totals, per_batch=True),
    "batch": models.manifests,
    "batch for each key": models.digests,
    "rows and totals": models.both(models.rows, models.totals),
}


def new_runner(model, chance, *, is_round=False, **options):
    """Return a runner with random inputs. Round amounts make sums coincide, and some amounts are debits."""
    spell = chance.choice([lambda n: f"o-{n}", lambda n: n + 1, lambda n: f"{chance.getrandbits(64):x}"])
    signs, names = chance.choice([[1], [1, -1]]), CUSTOMERS * 2 + chance.choices(CUSTOMERS, k=chance.randint(3, 7))
    orders = [
        {
            "id": spell(n),
            "customer": name,
            "cents": chance.choice(signs) * (chance.randint(1, 5) * 100 if is_round else chance.randint(10**4, 10**6)),
            "state": chance.choice(["new", "paid", "sent"]),
        }
        for n, name in enumerate(names)
    ]
    return ModelRunner(model, orders, batch_size=chance.randint(1, 5), **options)


def crash(runner, chance, *, commits_first):
    """Return the inputs of two lifetimes, and those that were fetched twice. The partitions take turns at random."""
    queues = [[fed.index for fed in runner.inputs if fed.partition[1] == number] for number in (0, 1)]
    order = [chance.choice([queue for queue in queues if queue]).pop(0) for _ in runner.inputs]
    handled = chance.randint(3, len(order) - 1)
    committed = handled + chance.randint(1, 3) if commits_first else handled - chance.randint(0, 3)
    return order[:handled], order[committed:], order[committed : committed + chance.randint(0, 9)]


@pytest.mark.quick_sample(one_in=15)
@pytest.mark.parametrize("name", MODELS)
def test_a_correct_service_is_never_accused(name):
    for seed in SEEDS:
        chance, is_exactly_once = random.Random(f"{name} {seed}"), seed % 3 == 0
        model = models.deduplicating(MODELS[name]) if is_exactly_once else MODELS[name]
        runner = new_runner(model, chance, is_round=seed % 2, is_exactly_once=is_exactly_once)
        for _ in range(3):
            *lives, again = crash(runner, chance, commits_first=False)
            outcomes = runner.judge(runner.run(*lives, again=again, faults=chance.choice([[], ["error"]])))
            assert [outcome for outcome in outcomes if outcome.result in KINDS] == [], f"seed {seed}"


@pytest.mark.quick_sample(one_in=9)
@pytest.mark.parametrize("name", MODELS)
def test_a_loss_that_changes_the_final_effects_never_passes(name):
    reported = 0
    for seed in SEEDS:
        chance = random.Random(f"{name} {seed}")
        runner = new_runner(MODELS[name], chance, is_round=seed % 2)
        for _ in range(3):
            *lives, again = crash(runner, chance, commits_first=True)
            record = runner.run(*lives, again=again)
            clean, actual = (
                {e.key or e.text: e.text for e in run.effects} for run in (runner.evidence.clean[0], record)
            )
            results = {outcome.result for outcome in runner.judge(record)}
            assert clean == actual or results - {"explained"} or runner.evidence.expectation.not_checked, f"seed {seed}"
            reported += "lost" in results
    assert reported >= len(SEEDS) / 2


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in MODELS if name.startswith("running")])
def test_state_that_a_restart_forgets_never_passes(name):
    for seed in SEEDS:
        chance = random.Random(f"{name} {seed}")
        runner = new_runner(models.forgetful(MODELS[name]), chance)
        everything = list(range(len(runner.inputs)))
        assert runner.results(everything[:5], everything[chance.randint(3, 5) :]) & {"wrong", "lost"}, f"seed {seed}"


@pytest.mark.parametrize("commits_first", [False, True], ids=["correct", "commits first"])
@pytest.mark.parametrize("name", MODELS)
def test_a_variant_neither_hides_a_finding_nor_adds_one(name, commits_first):
    def results(seed, **options):
        chance = random.Random(f"{name} {seed}")
        runner = new_runner(MODELS[name], chance, is_round=seed % 2, **options)
        *lives, again = crash(runner, chance, commits_first=commits_first)
        found = runner.results(*lives, again=again, faults=chance.choice([[], ["error"]]))
        return found | {"unknown" for _ in runner.evidence.expectation.not_checked}

    for seed in SEEDS[: len(SEEDS) // 4]:
        variant = Variant(random.Random(f"{name} variant {seed}"))
        varied = results(seed, vary=variant)
        if commits_first:
            assert varied - {"explained"} or results(seed).isdisjoint(KINDS), f"seed {seed}: {variant}"
        else:
            assert varied.isdisjoint(KINDS), f"seed {seed}: {variant}"
