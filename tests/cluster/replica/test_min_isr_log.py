"""When a leader logs that min.insync.replicas has stalled a topic."""

import pytest

from blumfeld.cluster.metadata.cluster import Endpoint
from blumfeld.cluster.metadata.delta import difference
from blumfeld.cluster.replica.min_isr_log import REPEAT_INTERVAL_S, MinIsrLog
from tests.cluster.fake_cluster import FakeCluster


class Leader:
    """Broker 1, which leads two partitions with three replicas. Each method returns the number of warnings so far."""

    def __init__(self, caplog):
        self.world = FakeCluster()
        self.world.create_topic([1, 2, 3], partitions=2, min_isr=2)
        self._log = MinIsrLog(self.world[1].replicas, self.world.clock, "PLAINTEXT")
        self._caplog = caplog

    def change(self, index=0, **fields):
        before = self.world.image
        self.world.change(index, **fields)
        topics = difference(before, self.world.image).topics
        assert topics is not None
        return self._run(self._log.apply_steps(topics))

    def check_after(self, seconds):
        self.world.clock.advance(seconds)
        return self._run(self._log.check_steps())

    def _run(self, steps):
        list(steps)
        return self._caplog.text.count("--config min.insync.replicas=1 -b host1:9001`")


@pytest.fixture
def leader(caplog):
    return Leader(caplog)


def test_a_stalled_topic_is_logged_once_per_interval(leader):
    assert leader.change(isr=[1, 2]) == 0
    assert leader.change(isr=[1]) == 1
    assert leader.change(1, isr=[1]) == 1
    leader.change(isr=[1, 2])
    assert leader.change(isr=[1]) == 1
    assert leader.check_after(REPEAT_INTERVAL_S - 1) == 1
    assert leader.check_after(1) == 2


@pytest.mark.parametrize("rejoins", [True, False])
def test_followers_get_time_to_rejoin_after_an_outage(leader, rejoins):
    leader.change(leader=-1, isr=[1])
    assert leader.change(leader=1) == 0
    if rejoins:
        leader.change(isr=[1, 2])
    assert leader.check_after(15) == (0 if rejoins else 1)


def test_a_follower_logs_nothing(leader):
    assert leader.change(leader=2, isr=[2]) == 0
    assert leader.check_after(15) == 0


@pytest.mark.parametrize(
    ("protocol", "has_client_listener", "options"),
    [
        (0, True, "-b host1:9001`"),
        (2, True, "-b host1:9092 --command-config FILE`"),
        (2, False, "-b host1:9001 --command-config FILE`"),
    ],
)
def test_the_advice_avoids_a_secured_inter_broker_listener(leader, caplog, protocol, has_client_listener, options):
    listeners = leader.world[1].replicas.image.cluster.brokers[1].listeners
    listeners["PLAINTEXT"] = listeners["PLAINTEXT"]._replace(security_protocol=protocol)
    if has_client_listener:
        listeners["CLIENTS"] = Endpoint("CLIENTS", "host1", 9092, 3)
    leader.change(isr=[1])
    assert options in caplog.text


@pytest.mark.parametrize("noticed_by", ["metadata change", "periodic check"])
def test_each_stalled_topic_is_logged_once(caplog, noticed_by):
    world, leaders = FakeCluster(), {"followed": 2, "orders": 1, "payments": 1}
    for name in leaders:
        world.create_topic([1, 2, 3], name=name, min_isr=2)
    before, log = world.image, MinIsrLog(world[1].replicas, world.clock, "PLAINTEXT")
    for name, leader in leaders.items():
        world.change(topic=name, leader=leader, isr=[leader])
    first = (
        log.apply_steps(difference(before, world.image).topics)
        if noticed_by == "metadata change"
        else log.check_steps()
    )
    for steps in (first, log.check_steps()):
        list(steps)
        assert [name for message in caplog.messages for name in leaders if name in message] == ["orders", "payments"]
