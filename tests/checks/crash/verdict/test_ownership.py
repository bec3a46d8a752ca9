"""The rules by which a field counts as the ID of an input, each at its limit."""

from dataclasses import replace

import pytest

from blumfeld.checks.crash.verdict import ownership as ownership_module
from blumfeld.checks.crash.verdict.content import MAX_ANCESTORS, PROBE, Reference, with_ancestors
from blumfeld.checks.crash.verdict.ownership import Ownership
from blumfeld.checks.crash.verdict.record import Snapshot
from blumfeld.checks.crash.verdict.references import References
from tests.checks.crash.verdict.models import effect

NUMBERS = range(1, 13)


def orders(*values):
    return [effect("orders", value if isinstance(value, dict) else {"id": value}) for value in values]


def ids(ownership, effects):
    """Return the ID of each effect's own owner, or None."""
    return [next((owner.id for owner in ownership.owners(each)), None) for each in effects]


def learned(inputs, effects, snapshots=()):
    return ids(Ownership(inputs, effects, snapshots), effects)


def row(table, columns, *, serials=(), **parents):
    """Return a row with a foreign key to the column `pk` of each parent."""
    keys = {name: parent.fields["value.pk"] for name, parent in parents.items()}
    references = [Reference({f"value.{name}": "value.pk"}, parent) for name, parent in parents.items()]
    found = effect(f"(table {table})", columns | keys)
    return replace(found, references=references, serials=frozenset(f"value.{name}" for name in serials))


@pytest.mark.parametrize(
    ("input_ids", "values", "is_id"),
    [
        (NUMBERS, [2, 7, 3], True),
        (NUMBERS, [2, 7], False),
        (["a", "b", "c"], ["a", "b"], False),
        (["ab", "cd", "e"], ["ab", "cd"], True),
        ([999, 1000, 5], [1000], True),
        ([999, 1000, 5], [999], False),
        (["ab"], ["ab"], True),
        (["ab", "ab"], ["ab"], False),
        (["ab", "ab", "cd"], ["ab"], False),
        (["ab", "ab", "cd"], ["ab", "cd"], True),
        (["ab", "ab", "cd", "ef"], ["ab"], True),
        (["ab", "ab", "ab", "cd", "ef"], ["ab"], False),
        ([["ab", "cd"], ["ab"]], ["ab", "cd"], False),
        ([["ab", "cd"], ["ab"], ["ef"]], ["ab", "cd"], True),
        ([["ab", "cd"]], ["ab", "cd"], True),
        ([True, None, ""], [True, None, ""], False),
    ],
)
def test_few_matches_make_an_id_only_if_they_are_distinctive_and_rare(input_ids, values, is_id):
    found = learned(orders(*input_ids), [effect("out", {"id": value}) for value in values])
    assert found == [str(value) if is_id else None for value in values]


@pytest.mark.parametrize(
    ("name", "series", "input_ids", "is_id"),
    [
        ("n", [NUMBERS], NUMBERS, True),
        ("n", [[2, 4, 6]], NUMBERS, False),
        ("n", [[4, 8, 12]], NUMBERS, False),
        ("n", [[4, 8, 12]], NUMBERS[1:], True),
        ("n", [[4, 8, 11]], NUMBERS, True),
        ("n", [[4, 8, 12, "none"]], NUMBERS, False),
        ("n", [[1, 2, 3], [1]], NUMBERS, False),
        ("n", [[1, 2, 3], [2]], NUMBERS, True),
        ("n", [range(1, 7), range(1, 7)], NUMBERS, False),
        ("n", [range(1, 7), range(1, 8)], NUMBERS, True),
        ("ID", [[4, 8, 12]], NUMBERS, True),
        ("orderCount", [[2, 7, 3]], NUMBERS, False),
        ("offset", [[2, 7, 3]], NUMBERS, False),
        ("account", [[2, 7, 3]], NUMBERS, True),
        ("count", [[2, 7, "ab"]], [2, 7, "ab"], True),
    ],
)
def test_a_number_is_no_id_if_it_may_count_the_inputs(name, series, input_ids, is_id):
    effects = [effect("out", {name: value}, f"k{key}") for key, values in enumerate(series) for value in values]
    assert any(learned(orders(*input_ids), effects)) == is_id


@pytest.mark.parametrize(
    ("place", "early_place", "fed", "is_id"),
    [("out", "out", {0}, True), ("out", "out", {1}, False), ("out", "other", {1}, True), (PROBE, PROBE, {1}, True)],
)
def test_a_number_in_a_record_is_no_id_if_it_appears_before_its_input(place, early_place, fed, is_id):
    inputs = orders(*({"id": n, "quantity": int(n == 12)} for n in NUMBERS))
    snapshots = [Snapshot([effect(early_place, {"n": 1})], frozenset(fed))]
    assert any(learned(inputs, [effect(place, {"n": n}) for n in NUMBERS], snapshots)) == is_id


def test_a_number_that_equals_a_field_only_now_and_then_loses_against_a_text():
    inputs = orders(*({"customer": name, "cents": 1000 + n} for n, name in enumerate(["ana", "ben"] * 2)))
    amounts = [1000, 1001, 1002, 1003]
    for extra, expected in [([], ["1000", "1001", "1002", "1003"]), ([2002], ["ana", "ben", "ana", "ben", "ana"])]:
        effects = [effect("out", {"who": ["ana", "ben"][n % 2], "sum": v}) for n, v in enumerate(amounts + extra)]
        assert learned(inputs, effects) == expected


def test_a_number_that_is_in_every_effect_of_its_form_is_an_id_beside_other_forms():
    inputs = orders(*({"id": 1000 + n, "customer": name} for n, name in enumerate(["ana", "ben"] * 2)))
    effects = [effect("out", {"order": 1000 + n, "who": ["ana", "ben"][n % 2]}) for n in range(4)]
    assert learned(inputs, [*effects, effect("out", {"greeting": "ana"})]) == ["1000", "1001", "1002", "1003", "ana"]


@pytest.mark.parametrize(("place", "expected"), [(PROBE, ["ana", "ben"]), ("out", ["o-2", "o-3"])])
def test_a_row_with_a_customer_and_its_last_order_belongs_to_the_customer(place, expected):
    inputs = orders(*({"order": f"o-{n}", "customer": name} for n, name in enumerate(["ana", "ben"] * 2)))
    inputs.append(effect("refunds", {"refund": "r-1"}))
    effects = [effect(place, {"order": "o-2", "who": "ana"}), effect(place, {"order": "o-3", "who": "ben"})]
    assert learned(inputs, effects) == expected


def test_the_items_of_a_list_share_one_path_and_lose_against_the_id_of_their_order():
    inputs = orders(*({"id": f"o-{n}", "skus": [f"sku-{n}a", f"sku-{n}b"]} for n in range(3)))
    items = [{"sku": f"sku-{n}{letter}", "order": f"o-{n}"} for n in range(3) for letter in "ab"]
    assert learned(inputs, [effect("out", item) for item in items]) == [item["order"] for item in items]
    only_skus = [effect("out", {"sku": item["sku"]}) for item in items]
    ownership = Ownership(inputs, only_skus, ())
    assert {owner.column for each in only_skus for owner in ownership.owners(each)} == {("orders", "value.skus.*")}


@pytest.mark.parametrize(
    ("value", "paths"),
    [({"ids": ["ab"]}, {"value.ids.*"}), ("ab cd", {"value.1", "value.2"}), ([{"id": "ab"}], {"value.*.id"})],
)
def test_the_words_of_a_line_keep_their_numbers_and_the_items_of_an_array_do_not(value, paths):
    effects = [effect("one", "ab"), effect("two", "cd")]
    ownership = Ownership([effect("orders", value)], effects, ())
    assert {owner.column[1] for each in effects for owner in ownership.owners(each)} == paths


def test_a_list_of_numbers_has_the_name_of_its_field():
    inputs = orders(*({"totals": [n]} for n in NUMBERS))
    assert learned(inputs, [effect("out", {"totals": n}) for n in (2, 7, 3)]) == ["2", "7", "3"]


def test_a_row_number_loses_against_an_equal_id_in_another_column():
    inputs = orders(*({"pk": n} for n in (1, 2, 3)))
    rows = [row("orders", {"pk": n, "number": 4 - n}, serials=["pk"]) for n in (1, 2, 3)]
    children = [row("items", {"note": "x"}, parent=parent) for parent in rows]
    assert learned(inputs, [*rows, *children]) == ["3", "2", "1"] * 2


def test_a_row_inherits_from_the_parent_whose_id_is_no_row_number():
    inputs = orders(*({"id": n, "ref": 10 + n} for n in (1, 2, 3)))
    batches = [row("batches", {"pk": n}, serials=["pk"]) for n in (1, 2, 3)]
    parents = [row("orders", {"pk": f"k{n}", "a": 10 + n}) for n in (3, 2, 1)]
    items = [row("items", {}, z=batch, a=parent) for batch, parent in zip(batches, parents, strict=True)]
    assert learned(inputs, items) == ["13", "12", "11"]


def test_a_foreign_key_that_equals_an_id_counts_only_as_its_parent():
    inputs = orders("ab", "cd")
    parents = [row("orders", {"pk": "cd", "id": "ab"}), row("orders", {"pk": "ab", "id": "cd"})]
    assert learned(inputs, [row("items", {"n": 1}, id=parent) for parent in parents]) == ["ab", "cd"]
    shelves = [row("shelves", {"pk": "x"}), row("shelves", {"pk": "y"})]
    assert learned(inputs, [row("items", {"of": "ab"}, shelf=shelves[0]), *shelves]) == ["ab", None, None]


def test_an_owner_is_inherited_through_a_limited_number_of_tables():
    chain = [row("t0", {"pk": "k", "id": "ab"})]
    for level in range(1, MAX_ANCESTORS + 2):
        chain.append(row(f"t{level}", {"pk": "k"}, parent=chain[-1]))
    assert learned(orders("ab", "cd"), chain) == ["ab"] * (MAX_ANCESTORS + 1) + [None]
    assert learned(orders("ab", "cd"), [chain[4]]) == ["ab"], "each pass learns one more table"


def test_rows_that_reference_each_other_have_an_owner_and_appear_once():
    order, invoice = row("orders", {"pk": "k1", "id": "ab", "invoice": "k2"}), row("invoices", {"pk": "k2", "of": "k1"})
    order.references.append(Reference({"value.invoice": "value.pk"}, invoice))
    invoice.references.append(Reference({"value.of": "value.pk"}, order))
    assert with_ancestors([invoice]) == [invoice, order]
    assert with_ancestors([row("a", {}, of=order), row("b", {}, of=order)])[2:] == [order, invoice]
    assert learned(orders("ab", "cd"), [invoice, order]) == ["ab", "ab"]


@pytest.mark.parametrize(
    ("value", "owners"),
    [
        ({"id": "o-1", "after": "o-2", "line": 7}, ["o-1", "o-2"]),
        ({"id": "o-1-2"}, ["o-1-2"]),
        ({"after": "o-2"}, []),
    ],
)
def test_an_effect_also_names_other_distinctive_ids_but_not_the_parts_of_one(value, owners):
    values = ["o-1", "o-2", "o-1-2", 7]
    ownership = Ownership(orders(*values), [effect("out", {"id": each}) for each in values], ())
    assert [owner.id for owner in ownership.owners(effect("out", value))] == owners


def test_an_id_counts_anywhere_in_a_record_but_not_in_a_foreign_key():
    assert learned(orders("o-1", "o-2"), [effect("out", {name: 1}) for name in ("o-1", "o-2")]) == ["o-1", "o-2"]
    shelf = Reference({"value.shelf": "value.pk"}, row("shelves", {"pk": "x"}))
    items = [replace(row("items", {"shelf": key}), references=[shelf]) for key in ("o-1", "o-2")]
    assert learned(orders("o-1", "o-2"), items) == [None, None]


def test_even_one_row_inherits_a_short_id():
    parents = [row("orders", {"pk": f"k{n}", "id": n}) for n in (2, 7, 3)]
    assert learned(orders(*NUMBERS), [*parents, row("notes", {}, of=parents[1])]) == ["2", "7", "3", "7"]


def test_a_rows_own_id_wins_against_an_inherited_one():
    parents = [row("orders", {"pk": f"k{n}", "id": name}) for n, name in enumerate(["ab", "cd"])]
    copies = [row("copies", {"id": name}, of=parent) for name, parent in zip(["cd", "ab"], parents, strict=True)]
    assert learned(orders("ab", "cd"), copies) == ["cd", "ab"]


def test_an_inherited_number_is_an_id_even_if_some_rows_have_no_owner():
    inputs = orders(*({"id": 1000 + n, "customer": name} for n, name in enumerate(["ana", "ben"] * 2)))
    parents = [row("orders", {"pk": f"k{n}", "id": 1000 + n}) for n in range(4)] + [row("drafts", {"pk": "k9"})]
    items = [row("items", {"who": ["ana", "ben"][n % 2]}, of=parent) for n, parent in enumerate(parents)]
    assert learned(inputs, items) == ["1000", "1001", "1002", "1003", "ana"]


def test_the_known_effects_have_a_limit_and_are_searched_once(monkeypatch):
    monkeypatch.setattr(ownership_module, "MAX_KNOWN_EFFECTS", 3)
    effects = [effect("out", f"o-{n}") for n in range(5)]
    ownership = Ownership(orders(*(each.text for each in effects)), effects, ())
    ownership._known.clear()
    sizes = [(ids(ownership, [each]), len(ownership._known))[1] for each in effects for _ in range(2)]
    assert sizes == [1, 1, 2, 2, 3, 3, 1, 1, 2, 2]


@pytest.mark.parametrize(
    ("value", "mentioned"),
    [
        ({"text": "order 2 failed"}, set()),
        ({"text": "order 1234 failed"}, {2}),
        ({"id": 2}, {1}),
        ({"text": "ID: 2"}, {1}),
        ({"text": "mail m-1 bounced"}, {0}),
        ({"text": "it cost 7001"}, set()),
        ({"cents": 7001}, {0}),
        ({"text": "in graz"}, set()),
        ({"city": "graz"}, set()),
    ],
)
def test_an_effect_mentions_an_input_by_its_id_or_by_a_value_that_no_other_input_has(value, mentioned):
    fields = [(1, "m-1", 7001, "graz"), (2, "m-2", 7002, "linz"), (1234, "m-3", 7003, "linz")]
    inputs = orders(*(dict(zip(("id", "mail", "cents", "city"), each, strict=True)) for each in fields))
    ownership = Ownership(inputs, [effect("out", {"id": each[0]}) for each in fields], ())
    assert ownership.mentioned(effect("dead", value)) == mentioned


def resolved(runs, child):
    """Return the value of a child's foreign key `parent`, as it is compared between runs."""
    references = References(Ownership(orders("ab", "cd"), runs[0], ()), runs)
    return references.resolve(child).fields["value.parent"]


@pytest.mark.parametrize(
    ("second_key", "serials", "value"), [("k1", [], "k1"), ("k2", [], "the row of ab"), ("k1", ["pk"], "the row of ab")]
)
def test_a_foreign_key_is_replaced_only_if_it_is_generated(second_key, serials, value):
    parents = [row("orders", {"pk": key, "id": "ab"}, serials=serials) for key in ("k1", second_key)]
    runs = [[row("items", {}, parent=parent)] for parent in parents]
    assert resolved(runs, runs[0][0]) == value


@pytest.mark.parametrize(("serials", "value"), [([], "k1"), (["pk"], "the row of ab")])
def test_a_key_that_is_a_foreign_key_itself_is_generated_if_its_source_is(serials, value):
    details = row("details", {}, pk=row("orders", {"pk": "k1", "id": "ab"}, serials=serials))
    child = row("items", {}, parent=details)
    assert resolved([[child], [child]], child) == value


def test_a_key_that_references_itself_is_not_generated():
    loop = row("orders", {"pk": "k1", "id": "ab"})
    loop.references.append(Reference({"value.pk": "value.pk"}, loop))
    child = row("items", {}, parent=loop)
    assert resolved([[child], [child]], child) == "k1"


@pytest.mark.parametrize(
    ("owners", "name"), [(["ab", "ab"], "ab, tea"), (["ab", "cd"], "ab"), (["", ""], "tea"), ([""], "table lines")]
)
def test_the_rows_of_one_owner_are_named_by_their_first_stable_and_unique_text(owners, name):
    def run(number):
        lines = [
            {"pk": n, "quantity": n + 5, "unit": "kg", "token": f"t{number}{n}", "sku": sku, "of": owner, "x": sku * 2}
            for n, (sku, owner) in enumerate(zip(["tea", "milk"], owners, strict=False))
        ]
        return [row("items", {}, parent=row("lines", line, serials=["pk"])) for line in lines]

    assert resolved([run(1), run(2)], run(3)[0]) == f"the row of {name}"
