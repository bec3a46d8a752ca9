"""Reassignment plans: balanced, rack-aware, minimal and stable."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Mapping, Sequence

import pytest

from blumfeld.client.admin.placement import Assignment, NotEnoughBrokers, drain, rebalance
from blumfeld.client.admin.topology import PartitionState, TopicPartition

Partitions = dict[TopicPartition, PartitionState]


def partitions(**topics: Sequence[Sequence[int]]) -> Partitions:
    return {
        TopicPartition(topic, index): PartitionState(replicas[0], tuple(replicas), tuple(replicas))
        for topic, assignment in topics.items()
        for index, replicas in enumerate(assignment)
    }


def applied(before: Partitions, plan: Assignment) -> Partitions:
    return before | {key: PartitionState(replicas[0], replicas, replicas) for key, replicas in plan.items()}


def copies(before: Partitions, plan: Assignment) -> int:
    return sum(len(set(replicas) - set(before[key].replicas)) for key, replicas in plan.items())


def load(state: Partitions, topic: str | None = None) -> Counter[int]:
    return Counter(broker for key, each in state.items() if topic in (None, key.topic) for broker in each.replicas)


def no_racks(*brokers: int) -> dict[int, str | None]:
    return dict.fromkeys(brokers)


def random_partitions(rng: random.Random, brokers: Sequence[int], factor: int) -> Partitions:
    topics = {
        f"t{n}": [rng.sample(brokers, factor) for _ in range(rng.randint(1, 12))] for n in range(rng.randint(1, 5))
    }
    return partitions(**topics)


def is_spread(replicas: Sequence[int], racks: Mapping[int, str | None]) -> bool:
    in_rack = Counter(racks[broker] for broker in replicas)
    return all(max(in_rack.values()) <= in_rack[rack] + 1 for broker, rack in racks.items() if broker not in replicas)


def test_new_brokers_get_an_even_share_of_every_topic() -> None:
    before = partitions(offsets=[[1]] * 48, orders=[[1]] * 6, payments=[[1]] * 6)
    after = applied(before, rebalance(before, no_racks(1, 2, 3), [1, 2, 3]))
    assert load(after) == {1: 20, 2: 20, 3: 20}
    assert load(after, "orders") == load(after, "payments") == {1: 2, 2: 2, 3: 2}


def test_raising_the_factor_keeps_existing_replicas_and_spreads_leaders() -> None:
    before = partitions(offsets=[[1]] * 48, orders=[[1]] * 6)
    plan = rebalance(before, no_racks(1, 2, 3), [1, 2, 3], 3)
    assert {frozenset(replicas) for replicas in plan.values()} == {frozenset({1, 2, 3})}
    assert Counter(replicas[0] for key, replicas in plan.items() if key.topic == "orders") == {1: 2, 2: 2, 3: 2}


def test_lowering_the_factor_copies_nothing() -> None:
    before = partitions(orders=[[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 2)
    plan = rebalance(before, no_racks(1, 2, 3), [1, 2, 3], 2)
    assert copies(before, plan) == 0
    assert load(applied(before, plan)) == {1: 4, 2: 4, 3: 4}


def test_a_broker_that_is_down_keeps_its_replicas_and_receives_none() -> None:
    before = partitions(orders=[[1, 3], [1, 2], [1, 2], [1, 2]])
    after = applied(before, rebalance(before, no_racks(1, 2, 3, 4), [1, 2, 4]))
    assert load(after)[3] == 1
    assert load(after)[4] == 2


def test_lowering_the_factor_drops_a_replica_that_is_down_first() -> None:
    before = partitions(orders=[[3, 1, 2]])
    assert rebalance(before, no_racks(1, 2, 3), [1, 2], 2) == {("orders", 0): (1, 2)}


def test_too_few_brokers_is_an_error() -> None:
    before = partitions(orders=[[1, 2, 3]])
    with pytest.raises(NotEnoughBrokers, match=r"orders-0 needs 4 replica\(s\), but only 3"):
        rebalance(before, no_racks(1, 2, 3), [1, 2, 3], 4)
    with pytest.raises(NotEnoughBrokers, match=r"only 2 broker\(s\) can hold one \(1, 2\)"):
        drain(before, no_racks(1, 2, 3), [1, 2, 3], 3)
    assert drain(before, no_racks(1, 2, 3), [1, 2, 3], 3, 2) == {("orders", 0): (1, 2)}


@pytest.mark.slow
def test_rebalancing_copies_only_the_replicas_above_the_even_share() -> None:
    for seed in range(200):
        rng = random.Random(seed)
        brokers = list(range(1, rng.randint(2, 8) + 1))
        old = brokers[: rng.randint(1, len(brokers))]
        before = random_partitions(rng, old, rng.randint(1, min(3, len(old))))
        plan = rebalance(before, no_racks(*brokers), brokers)
        after = load(applied(before, plan))
        counts = sorted(after[broker] for broker in brokers)
        assert counts[-1] - counts[0] <= 1, seed
        fewest = sum(
            max(had - has, 0) for had, has in zip(sorted(load(before)[b] for b in brokers), counts, strict=True)
        )
        assert copies(before, plan) == fewest, seed


@pytest.mark.slow
def test_plans_respect_racks_and_are_stable() -> None:
    for seed in range(300):
        rng = random.Random(seed)
        racks = {broker: rng.choice(["a", "b", "c", None]) for broker in range(1, rng.randint(3, 9) + 1)}
        before = random_partitions(rng, list(racks), rng.randint(1, 3))
        factor = rng.randint(1, min(4, len(racks)))
        after = applied(before, rebalance(before, racks, list(racks), factor))
        for state in after.values():
            assert len(state.replicas) == len(set(state.replicas)) == factor, seed
            assert is_spread(state.replicas, racks), seed
        assert rebalance(after, racks, list(racks)) == {}, seed


@pytest.mark.slow
def test_draining_replaces_only_the_replicas_of_that_broker() -> None:
    for seed in range(200):
        rng = random.Random(seed)
        racks: dict[int, str | None] = {broker: rng.choice("abc") for broker in range(1, rng.randint(4, 9) + 1)}
        start = random_partitions(rng, list(racks), 3)
        before = applied(start, rebalance(start, racks, list(racks)))
        plan = drain(before, racks, list(racks), 1)
        assert plan.keys() == {key for key, state in before.items() if 1 in state.replicas}, seed
        assert copies(before, plan) == len(plan), seed
        del racks[1]
        assert all(len(replicas) == 3 and is_spread(replicas, racks) for replicas in plan.values()), seed
