"""Tests what the mutants of the kind `items` do, and how kinds are selected."""

from textwrap import indent

import pytest

from tests.mutants.operators import list_mutants


def function_with(body):
    return f"def function(items):\n{indent(body, '    ')}\n".encode()


def call(source):
    names = {}
    exec(source, names)
    return names["function"]([2, 0, 1])


@pytest.mark.parametrize(
    ("body", "results"),
    [
        ("for item in items: pass\nreturn item", [2]),
        ("for item in 7, *items: pass\nreturn item", [7]),
        ("return [item for item in items]", [[2]]),
        ("return {a + b for a in 'ab' for b in 'xy'}", [{"ax", "ay"}, {"ax", "bx"}]),
        ("while items: items.pop()\nreturn items", [[2, 0]]),
        ("while item := items.pop(): pass\nreturn item", [1]),
        ("for item in items:\n  if not item: continue\nreturn item", [2, 0]),
        ("items[0] += 5\nreturn items", [[5, 0, 1]]),
        ("seen = {7}\nseen |= {8}\nreturn seen", [{8}]),
        ("seen = {7}\nseen.update(items)\nreturn seen", [{0, 1, 2}]),
        ("items.extend((7, 8))\nreturn items", [[7, 8]]),
        ("return sorted(\n  iter(items), reverse=True\n)", [[2, 0, 1]]),
        ("return min(items), max(items)", [(2, 2), (0, 0)]),
        ("return any(items), all(items)", [(False, False), (True, True)]),
        ("while True: return", []),
        ("items[0] -= 1", []),
        ("self.extend(7)", []),
        ("_log.info('%s', sorted(items))", []),
        ("async def read(): return [item async for item in items]", []),
    ],
)
def test_results_of_the_mutated_function(body, results):
    source = function_with(body)
    assert [call(mutant.apply(source)) for mutant in list_mutants("module.py", source, ["items"])] == results


@pytest.mark.parametrize(
    ("kinds", "replacements"),
    [(["logic"], ["8"]), (["items"], ["max"]), (["logic", "items"], ["max", "8"])],
)
def test_only_the_selected_kinds_are_listed(kinds, replacements):
    mutants = list_mutants("module.py", function_with("return min(7, *items)"), kinds)
    assert [mutant.replacement for mutant in mutants] == replacements
