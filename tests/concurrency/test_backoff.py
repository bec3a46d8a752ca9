"""Exponential backoff."""

from __future__ import annotations

from blumfeld.concurrency.backoff import Backoff


def test_the_delay_doubles_up_to_the_maximum() -> None:
    backoff = Backoff(1, 5)
    assert backoff.delay_s == 0
    assert [backoff.next_delay_s() for _ in range(5)] == [1, 2, 4, 5, 5]
    assert backoff.delay_s == 5


def test_a_reset_restores_the_initial_delay() -> None:
    backoff = Backoff(1)
    assert [backoff.next_delay_s() for _ in range(3)] == [1, 2, 4]
    backoff.reset()
    assert (backoff.delay_s, backoff.next_delay_s()) == (0, 1)


def test_the_maximum_also_limits_the_first_delay() -> None:
    assert Backoff(1, 0.5).next_delay_s() == 0.5
