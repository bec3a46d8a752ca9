"""Tests that chaos schedules are repeatable, reach short tests, and let clients make progress."""

from __future__ import annotations

from itertools import pairwise

import pytest

from blumfeld.control.injection.chaos_schedule import EFFECTS, MAX_STREAMS, ChaosSchedule, Effect
from blumfeld.protocol.keys import ApiKey


def effects(seed: int, count: int, key: ApiKey = ApiKey.PRODUCE, subject: str = "orders") -> list[Effect | None]:
    schedule = ChaosSchedule(seed)
    return [schedule.next_effect(key, subject, "service") for _ in range(count)]


@pytest.mark.parametrize("key", EFFECTS, ids=lambda key: key.name)
@pytest.mark.parametrize("first_seed", [0, 3, 123_456])
def test_five_consecutive_seeds_give_the_first_request_every_effect(key: ApiKey, first_seed: int) -> None:
    assert {effects(first_seed + step, 1, key)[0] for step in range(5)} == set(EFFECTS[key])


def test_effects_depend_on_the_seed_but_not_on_names_or_other_apis() -> None:
    schedule, mixed = ChaosSchedule(7), []
    for _ in range(1_000):
        schedule.next_effect(ApiKey.FETCH, "payments", "reader")
        mixed.append(schedule.next_effect(ApiKey.PRODUCE, "payments", "writer"))
    assert mixed == effects(7, 1_000) != effects(12, 1_000)


@pytest.mark.parametrize("seed", range(10))
def test_a_retry_succeeds_and_faults_become_rare_without_ending(seed: int) -> None:
    found = effects(seed, 10_000)
    assert not any(first and second for first, second in pairwise(found))
    assert 0 < sum(map(bool, found[1_000:])) < 100


def test_the_least_recently_used_stream_is_evicted() -> None:
    schedule = ChaosSchedule(0)
    for number in range(MAX_STREAMS + 1):
        schedule.next_effect(ApiKey.PRODUCE, str(number), "service")
    assert len(schedule._streams) == MAX_STREAMS
    assert (ApiKey.PRODUCE, "0") not in schedule._streams
