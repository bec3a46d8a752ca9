"""Client-supplied regular expressions match correctly and in linear time."""

from __future__ import annotations

import random
import sys

import pytest
import re2

from blumfeld.coordinator.automaton import Automaton
from blumfeld.coordinator.patterns import error_message, matcher


@pytest.fixture(autouse=True, params=["with RE2", "without RE2"])
def installation(request, monkeypatch):
    if request.param == "without RE2":
        monkeypatch.setitem(sys.modules, "re2", None)


def test_a_whole_text_is_matched() -> None:
    matches = matcher("(?i)APP-[0-9]+|x")
    assert matches is not None
    assert [matches(text) for text in ("app-12", "x", "app-", "an app-1")] == [True, True, False, False]


def test_invalid_pattern_has_no_matcher() -> None:
    assert matcher("(") is None


def test_pattern_with_catastrophic_backtracking_finishes() -> None:
    matches = matcher("(a+)+$")
    assert matches is not None
    assert not matches("a" * 10_000 + "!")


@pytest.mark.parametrize(
    ("pattern", "matching", "other"),
    [
        ("(^shop.*)", "shop-1", "a-shop"),
        ("(^orders.*)|(^payments-[0-9]{1,2}$)", "payments-12", "payments-123"),
        (r"\Qa.b\E[[:digit:]]+\z", "a.b7", "axb7"),
        (r"(?<env>dev|prod)\.(?i:EU)", "dev.eu", "DEV.eu"),
        ("", "", "a"),
    ],
)
def test_patterns_that_clients_send(pattern, matching, other):
    matches = matcher(pattern)
    assert (matches(matching), matches(other)) == (True, False)


@pytest.mark.parametrize("pattern", [r"(a)\1", "(?=a)a", "((a{999}){999}){999}", "(){999999999}", "(" * 5000])
def test_unusable_patterns_are_rejected_with_a_reason(pattern):
    assert matcher(pattern) is None
    assert "RE2" in error_message(pattern)


def random_pattern(rng, depth):
    if not depth:
        return rng.choice(["a", "b", ".", "[ab]", "[^a]", r"\d", "^", "$", ""])
    one, other = random_pattern(rng, depth - 1), random_pattern(rng, rng.randrange(depth))
    repeat = rng.choice(["*", "+", "?", "*?", "{2}", "{0,2}", "{2,}"])
    return rng.choice([one + other, one + other, f"({one}|{other})", f"(?:{one}){repeat}"])


@pytest.mark.slow
def test_the_automaton_agrees_with_re2():
    rng = random.Random(1)
    for _ in range(1000):
        pattern = random_pattern(rng, 4)
        ours, theirs = Automaton(pattern), re2.compile(pattern)
        for text in ("".join(rng.choices("ab1", k=rng.randint(1, 5))) for _ in range(12)):
            assert ours.matches(text) == (theirs.fullmatch(text) is not None), (pattern, text)
