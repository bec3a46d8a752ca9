"""Tests that chaos schedules are repeatable, reach short tests, and let clients make progress."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from blumfeld.control.evidence.chaos_plan import ChaosPlan, FaultGroup, Kind, Selector
from blumfeld.control.evidence.chaos_schedule import MAX_STREAMS, ChaosSchedule, Target

WRITE = Target(
    api="PRODUCE",
    resource="orders",
    client_id="rdkafka",
    connection=1,
    disruptions=(Kind.LOST_RESPONSE,),
    rejections=(Kind.LEADER_MOVE,),
    group=FaultGroup.DUPLICATES,
)
COMMIT = Target(
    api="OFFSET_COMMIT",
    resource="billing",
    client_id="rdkafka",
    connection=1,
    disruptions=(Kind.REBALANCE,),
    rejections=(Kind.COORDINATOR_LOADING,),
)


def kinds(seed, targets, **settings):
    schedule = ChaosSchedule(ChaosPlan.parse(seed, **settings))
    return [choice and choice.kind for choice in map(schedule.choose, targets)]


@pytest.mark.parametrize("target", [WRITE, COMMIT], ids=["write", "commit"])
@pytest.mark.parametrize("first_seed", [0, 4, 123_458])
def test_three_seeds_disrupt_and_reject_the_first_request_in_any_order_of_streams(target, first_seed):
    others = [replace(target, resource=name) for name in "ab"]
    found = {kinds(first_seed + step, [*others[:step], target])[-1] for step in range(3)}
    assert found == {*target.disruptions, *target.rejections, None}


def test_faults_depend_on_the_seed_but_not_on_names_or_other_apis():
    mixed = kinds(7, [COMMIT, replace(WRITE, resource="payments")] * 1_000)[1::2]
    assert mixed == kinds(7, [WRITE] * 1_000) != kinds(13, [WRITE] * 1_000)


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize("seed", range(10))
def test_a_retry_succeeds_and_faults_become_rare_without_ending(seed):
    found = kinds(seed, [WRITE] * 5_000)
    assert not any(first and second for first, second in pairwise(found))
    assert 0 < sum(map(bool, found[1_000:])) < 50


def test_a_retry_is_spared_although_another_client_has_the_same_id():
    first, other = replace(WRITE, contents=("a",)), replace(WRITE, connection=2, contents=("b",))
    for seed in range(90):
        found = kinds(seed, [first, other, replace(first, connection=3 if seed % 3 == 0 else 1)])
        assert not (found[0] and found[2])


def test_a_doubtful_commit_does_not_use_up_the_first_fault():
    targets = [replace(COMMIT, is_doubtful=True), COMMIT, COMMIT]
    assert all(kinds(seed, targets)[2] is Kind.REBALANCE for seed in range(0, 30, 3))


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ("retries", {Kind.COORDINATOR_LOADING}),
        ("duplicates", {Kind.LOST_RESPONSE, Kind.LEADER_MOVE}),
        ("rebalances, leader-move", {Kind.REBALANCE, Kind.LEADER_MOVE}),
    ],
)
def test_only_selected_faults_are_injected(faults, expected):
    assert {kind for seed in range(6) for kind in kinds(seed, [WRITE, COMMIT] * 20, faults=faults)} == {*expected, None}


@pytest.mark.parametrize("resource", ["a%3Ab", "@1", "*"])
def test_a_replay_counts_requests_without_their_retries(resource):
    replay = f"leader-move:PRODUCE:{resource}:1,lost-response:PRODUCE:{resource}:2,lost-response:PRODUCE:other:3"
    found = kinds(0, [replace(WRITE, resource="a:b")] * 5, replay=replay)
    assert found == [Kind.LEADER_MOVE, None, Kind.LOST_RESPONSE, None, None]


@pytest.mark.parametrize("replay", ["none", [], "not-enough-replicas:PRODUCE:orders:1"])
def test_a_replay_injects_nothing_unlisted_or_impossible(replay):
    assert kinds(0, [WRITE], replay=replay) == [None]


def test_a_selector_survives_any_resource_name():
    fault = {"kind": "rebalance", "api": "OFFSET_COMMIT", "resource": "@1, *:ü", "occurrence": 2}
    (selector,) = ChaosPlan.parse(0, replay=str(Selector.of(fault))).replay
    assert selector.matches_resource("@1, *:ü", 5)
    assert not selector.matches_resource("other", 1)


@pytest.mark.parametrize(
    "settings",
    [{"faults": "retry"}, {"faults": [1]}, {"exempt": "till"}, {"replay": "rebalance:FETCH:a:1"}, {"replay": "a:b"}],
)
def test_invalid_settings_are_rejected(settings):
    with pytest.raises(ValueError, match=r"chaos|replay"):
        ChaosPlan.parse(0, **settings)


@pytest.mark.slow
def test_the_least_recently_used_stream_is_evicted():
    schedule = ChaosSchedule(ChaosPlan(0))
    for number in range(MAX_STREAMS + 1):
        schedule.choose(replace(WRITE, resource=str(number)))
    assert len(schedule._streams) == MAX_STREAMS
    assert ("PRODUCE", "0") not in schedule._streams
