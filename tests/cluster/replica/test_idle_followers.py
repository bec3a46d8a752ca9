"""A follower's lag counts from its broker's last fetch, even if that fetch skipped the idle partition."""

import pytest

from tests.cluster.fake_cluster import FakeCluster


@pytest.mark.parametrize(("lag_s", "is_dropped"), [(29, False), (31, True)])
def test_idle_time_before_an_append_is_not_lag(lag_s, is_dropped):
    world = FakeCluster(2)
    world.create_topic([1, 2])
    world.replicate()
    world.clock.advance(100)
    leader = world[1]
    leader.replicas.membership.last_fetch[2] = world.clock.monotonic()
    leader.produce("a")
    world.clock.advance(lag_s)
    list(leader.replicas.shrink_isrs_steps())
    assert bool(leader.proposals) == is_dropped


@pytest.mark.parametrize("records_behind", [0, 1, 5])
@pytest.mark.parametrize("is_still_fetching", [True, False])
@pytest.mark.parametrize("seconds", [29, 31])
def test_a_fetch_counts_only_if_the_follower_was_at_the_log_end(records_behind, is_still_fetching, seconds):
    """The broker's fetches may be for other partitions, or may never reach the end of this one."""
    world = FakeCluster(2)
    world.create_topic([1, 2])
    world.replicate()
    leader = world[1]
    for _ in range(records_behind):
        leader.produce("early")
    for _ in range(seconds):
        world.clock.advance(1)
        if is_still_fetching:
            leader.replicas.membership.last_fetch[2] = world.clock.monotonic()
        if records_behind:
            leader.produce("later")
    leader.produce("last")
    list(leader.replicas.shrink_isrs_steps())
    was_caught_up = is_still_fetching and not records_behind
    assert bool(leader.proposals) == (seconds > 30 and not was_caught_up)
