"""The inputs to which rows and numbers belong, and the comparison of foreign keys."""

from dataclasses import replace
from itertools import count

import pytest

from blumfeld.checks.crash.verdict.content import Reference
from blumfeld.checks.crash.verdict.outcome import KINDS
from tests.checks.crash.verdict import models
from tests.checks.crash.verdict.models import ALL, ModelRunner, both, effect, flat

ORDERS = [
    order | {"id": n + 1, "items": [{"sku": f"sku-{(n + k) % 5}", "quantity": k + 1} for k in range(4)]}
    for n, order in enumerate(models.ORDERS)
]


def row(table, columns, **parents):
    keys = {name: int(parent.fields["value.id"]) for name, parent in parents.items()}
    references = [Reference({f"value.{name}": "value.id"}, parent) for name, parent in parents.items()]
    return replace(effect(f"(table {table})", columns | keys), references=references, serials=frozenset(["value.id"]))


def shop(lives):
    """Store each order with its items. Customers and products are created on first use, and all keys are serial."""
    customers, products, rows, item_ids = {}, {}, [], count(1)
    for number, order in enumerate(flat(lives), 1):
        name = order["customer"]
        customer = customers.setdefault(name, row("customers", {"id": len(customers) + 1, "name": name}))
        rows.append(parent := row("orders", {"id": number, "number": order["id"]}, customer=customer))
        for sku in (item["sku"] for item in order["items"]):
            product = products.setdefault(sku, row("products", {"id": len(products) + 1, "sku": sku}))
            rows.append(row("items", {"id": next(item_ids)}, order=parent, product=product))
    return [*customers.values(), *products.values(), *rows]


def test_other_keys_are_no_difference_even_if_they_equal_quantities():
    runner = ModelRunner(shop, ORDERS)
    assert runner.evidence.expectation.not_checked == []
    assert runner.results(ALL[::-1]) == set()


@pytest.mark.slow
def test_the_loss_of_any_item_is_found_for_its_order():
    runner = ModelRunner(shop, ORDERS)
    record = runner.run(ALL)
    for position, item in enumerate(found for found in record.effects if found.references[1:]):
        [outcome] = runner.judge(replace(record, effects=[found for found in record.effects if found is not item]))
        assert (outcome.result, outcome.inputs) == ("lost", (position // 4,))


@pytest.mark.slow
def test_an_item_of_another_product_is_wrong():
    runner = ModelRunner(shop, ORDERS)
    *others, last = (record := runner.run(ALL)).effects
    mistaken = row("items", {"id": 48}, order=last.references[0].row, product=others[4])
    [outcome] = runner.judge(replace(record, effects=[*others, mistaken]))
    assert outcome.result == "wrong"
    assert "value.product should be the row of sku-4, not the row of sku-0" in outcome.effects[0]


@pytest.mark.parametrize("step", [1, 3])
@pytest.mark.parametrize("restart", [4, 7])
def test_a_counter_with_any_name_is_no_id(restart, step):
    def progress(lives):
        return [effect("metrics", {"n": n}) for life in lives for n in range(step, len(flat([life])) + 1, step)]

    runner = ModelRunner(both(models.invoices, progress), ORDERS)
    assert runner.results(ALL[:restart], ALL[restart:]).isdisjoint(KINDS)


def test_a_count_for_each_key_is_no_id():
    def counts(lives):
        names = [order["customer"] for order in flat(lives)]
        return [effect("visits", {"n": names[: at + 1].count(name)}, name) for at, name in enumerate(names)]

    orders = [order | {"customer": models.CUSTOMERS[n % 2]} for n, order in enumerate(ORDERS)]
    assert {cell.owner.id for cell in ModelRunner(counts, orders).evidence.expectation.clean} == {"ana", "ben"}
