"""Select a few cases of a product of choices, so that CI covers each value or each pair of values."""

from itertools import combinations, product

import pytest


def all_cases(choices):
    """Return each combination of the choices as a dictionary."""
    return [dict(zip(choices, values, strict=True)) for values in product(*choices.values())]


def pairwise(cases):
    """Select cases until every pair of choices occurs in one of them."""
    return _cover(cases, 2)


def each_value(cases):
    """Select cases until every choice occurs in one of them."""
    return _cover(cases, 1)


def _cover(cases, size):
    groups = [set(combinations(case.items(), size)) for case in cases]
    missing, selected = set().union(*groups), []
    while missing:
        best = max(range(len(cases)), key=lambda index: len(groups[index] & missing))
        missing -= groups[best]
        selected.append(cases[best])
    return selected


def parameters(cases, *, in_ci):
    """Return pytest parameters for the cases, of which those that are not in `in_ci` are marked `full`."""
    return [
        pytest.param(case, id="-".join(map(str, case.values())), marks=() if case in in_ci else pytest.mark.full)
        for case in cases
    ]
