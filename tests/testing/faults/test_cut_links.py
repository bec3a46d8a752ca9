"""The `kafka` client asks the brokers with the fewest cut links first, because the others' metadata can be outdated."""

from types import SimpleNamespace

import pytest

from blumfeld.testing import Cluster, Kafka
from blumfeld.testing.cluster_state import ClusterState


def preferred(cuts, paused=None, stopped=None):
    """Return the best-ranked of three brokers. `cuts` has the targets of each broker's faults, with None for all."""

    def broker(node_id):
        faults = [{"trouble": "full disk"}, *({"trouble": "cut", "to": to} for to in cuts.get(node_id, ()))]
        control = SimpleNamespace(call=lambda _: faults)
        return SimpleNamespace(
            id=node_id, port=9000 + node_id, control=control, is_running=node_id != stopped, is_paused=node_id == paused
        )

    state = ClusterState({node_id: broker(node_id) for node_id in (1, 2, 3)}, 1, True, False, False, False)
    state.count_cut_links()
    ranks = {each.id: state.rank(each.port) for each in state.brokers.values()}
    return [node_id for node_id, rank in ranks.items() if rank == min(ranks.values())]


@pytest.mark.parametrize(
    ("cuts", "expected"),
    [
        pytest.param({}, [1, 2, 3], id="none"),
        pytest.param({1: [2], 2: [1]}, [3], id="cut"),
        pytest.param({1: [None], 2: [1], 3: [1]}, [2, 3], id="isolated"),
        pytest.param({1: [None]}, [2, 3], id="the others have restarted"),
        pytest.param({2: [1], 3: [1]}, [2, 3], id="it has restarted"),
        pytest.param({1: [2, 2, 3], 2: [1, 1], 3: [1]}, [2, 3], id="cut twice"),
    ],
)
def test_the_fewest_cut_links_rank_first(cuts, expected):
    assert preferred(cuts) == expected


@pytest.mark.parametrize("outage", ["paused", "stopped"])
def test_a_broker_that_cannot_respond_is_not_preferred(outage):
    assert preferred({1: [2], 2: [1]}, **{outage: 3}) == [1, 2]


@pytest.mark.slow
def test_the_client_follows_the_majority_and_needs_no_controller():
    with Cluster(brokers=3, timeout_s=60) as cluster:
        kafka, other = cluster.kafka, cluster.brokers[2]
        topic = kafka.topic()
        kafka.move_leader(topic, to=1)
        kafka.produce(topic, "before")
        with cluster.cut(1, 2), cluster.cut(1, 3), Kafka(f"{other.host}:{other.port}", timeout_s=60) as majority:
            cluster.isolate(1).undo()  # the two cuts stay
            majority.wait_until(lambda: majority.leaders(topic)[0] not in (1, -1))
            majority.produce(topic, "after")
            with pytest.raises(AssertionError, match="after"):
                kafka.assert_not_produced(topic, "after")
            with kafka.with_timeout(timeout_s=60) as second:
                assert second.leaders(topic)[0] != 1
            with cluster.cut(2, 3):
                assert kafka.leaders(topic)[0] != 1
        assert not cluster.isolation_steps.state.cut_links
