"""How long the assertions watch with and without `kafka_quiet`, in simulated time."""

import warnings

import pytest

from blumfeld.testing.helpers.owners import Kind, Owner, Settings, owners
from tests.helpers.tracked_cluster import tracked_cluster

PRODUCED, NOT_PRODUCED = "assert_produced", "assert_not_produced"


@pytest.fixture(scope="module")
def world():
    with tracked_cluster() as world:
        world.kafka.produce("invoices", "paid")
        yield world


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("option_s", "method", "topic", "arguments", "watch_s", "warns"),
    [
        (None, PRODUCED, "invoices", {"times": 1}, 0, False),
        (2, PRODUCED, "invoices", {}, 0, False),
        (2, PRODUCED, "invoices", {"times": 1}, 2, False),
        (2, PRODUCED, "invoices", {"times": 1, "timeout": 9}, 2, False),
        (2, PRODUCED, "invoices", {"times": 1, "quiet": 0}, 0, False),
        (2, PRODUCED, "invoices", {"times": 1, "quiet": 1}, 1, True),
        (2, PRODUCED, "orders", {"times": 0}, 2, False),
        (2, PRODUCED, "orders", {"times": 0, "timeout": 1}, 1, True),
        (None, PRODUCED, "missing", {"times": 0}, 1, False),
        (None, PRODUCED, "missing", {"times": 0, "quiet": 1}, 1, True),
        (0.2, PRODUCED, "missing", {"times": 0}, 1, False),
        (2, PRODUCED, "missing", {"times": 0}, 2, False),
        (None, NOT_PRODUCED, "orders", {}, 1, True),
        (0.2, NOT_PRODUCED, "orders", {}, 1, True),
        (2, NOT_PRODUCED, "orders", {}, 2, True),
        (2, NOT_PRODUCED, "orders", {"timeout": 0}, 0, False),
    ],
)
def test_the_time_of_a_watch(world, monkeypatch, option_s, method, topic, arguments, watch_s, warns):
    monkeypatch.setattr("blumfeld.testing.assertions.blocked_loop_hint", lambda: "it blocked the event loop")
    started_s = world.env.clock.monotonic()
    with owners.running(Owner(Kind.TEST, Settings(quiet_s=option_s))), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        getattr(world.kafka, method)(topic, **arguments)
    assert watch_s <= world.env.clock.monotonic() - started_s < watch_s + 0.4
    assert any("blocked the event loop" in str(each.message) for each in caught) == warns
