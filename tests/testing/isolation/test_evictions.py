"""Tests whom `Evictions` evicts and how long it waits, with brokers that follow a script."""

from types import SimpleNamespace

import pytest

from blumfeld.testing.helpers import polling
from blumfeld.testing.isolation.evictions import Evictions

NEVER = float("inf")
STEP_S = 0.25


class Brokers:
    """A cluster whose first broker evicts one member. The last broker notifies it, and sees it rejoin."""

    def __init__(self, monkeypatch, count=1, *, subscribed=("orders",), notified_s=NEVER, rejoined_s=NEVER):
        self.brokers, self.now_s, self.evicted = dict.fromkeys(range(count)), 0, []
        self._subscribed, self._times_s = subscribed, {"notified": notified_s, "rejoined": rejoined_s}
        monkeypatch.setattr(polling, "real_time", SimpleNamespace(monotonic=lambda: self.now_s))
        monkeypatch.setattr(polling, "sleep", self._sleep)

    def _sleep(self, _):
        self.now_s += STEP_S

    def call_brokers(self, endpoint, topics=None):
        if endpoint == "state/evict":
            self.evicted.append(topics)
            return [[name for name in topics if name in self._subscribed and index == 0] for index in self.brokers]
        statuses = [{"expected": [], "notified": [], "rejoined": []} for _ in self.brokers]
        statuses[0]["expected"] = ["member"]
        statuses[-1] |= {step: ["member"] for step, time_s in self._times_s.items() if time_s <= self.now_s}
        return statuses


def evict(brokers, *topics):
    evictions = Evictions(brokers)
    evictions.deleted_topics.update(topics)
    evictions.evict_consumers()
    return evictions


def test_each_deleted_topic_is_evicted_once_and_only_a_subscribed_one_counts_as_recreated(monkeypatch):
    brokers = Brokers(monkeypatch)
    evictions = evict(brokers, "stock", "orders")
    evictions.evict_consumers()
    assert (brokers.evicted, evictions.recreated_topics) == ([["orders", "stock"]], {"orders"})


@pytest.mark.parametrize(
    ("count", "notified_s", "rejoined_s", "waited_s"),
    [
        (1, 3, 4, 3),
        (1, NEVER, 4, 4),
        (1, NEVER, NEVER, 20),
        (2, 3, 4, 4),
        (2, 3, NEVER, 5),
        (3, NEVER, 4, 4),
        (3, NEVER, NEVER, 22),
    ],
)
def test_only_several_brokers_also_wait_for_the_rejoin(monkeypatch, count, notified_s, rejoined_s, waited_s):
    brokers = Brokers(monkeypatch, count, notified_s=notified_s, rejoined_s=rejoined_s)
    evictions = evict(brokers, "orders")
    for _ in range(2):  # the second call has nothing to wait for
        evictions.wait_for_consumers()
        assert brokers.now_s == waited_s


@pytest.mark.parametrize("topics", [(), ("stock",)])
def test_without_an_evicted_consumer_only_a_reset_causes_a_wait(monkeypatch, topics):
    brokers = Brokers(monkeypatch, notified_s=3)
    evictions = evict(brokers, *topics)
    evictions.wait_for_consumers()
    assert brokers.now_s == 0
    evictions.wait_for_consumers(after_reset=True)
    assert brokers.now_s == 3


@pytest.mark.parametrize(("count", "waited_s"), [(1, 0), (2, 3)])
async def test_a_single_broker_does_not_block_an_event_loop(monkeypatch, count, waited_s):
    brokers = Brokers(monkeypatch, count, rejoined_s=3)
    evict(brokers, "orders").wait_for_consumers()
    assert brokers.now_s == waited_s
