"""Checks that `kafka_quiet` catches late bugs. It depends on timing, so it needs an idle machine.

Run `pytest` in this directory. Each test of a bug must be an expected failure, and all other tests must pass.
"""

from collections.abc import Iterator
from uuid import uuid4

import pytest

from blumfeld.testing import Kafka

BUGS_OF_AN_ORDER = ("twice", "dead-letter", "crash")
BUGS_OF_AN_EMPTY_ORDER = ("bills-empty", "dead-thread")

pytestmark = [
    pytest.mark.parametrize("step_s", [0.02, 0.05]),
    pytest.mark.parametrize("client", ["confluent-kafka", "kafka-python", "aiokafka"]),
    pytest.mark.usefixtures("billing"),
]


@pytest.fixture
def billing(kafka_session: Kafka, client: str, step_s: float, bug: str) -> Iterator[None]:
    for topic in ("invoices", "ledger", "orders.dead"):
        kafka_session.topic(topic)
    kafka_session.assert_produced("ledger", times=0, quiet=0)  # the imports of a first assertion would hide the race
    with kafka_session.run(f"python billing.py {client} {step_s} {bug}", reads="orders"):
        yield


def cases(bugs: tuple[str, ...]) -> pytest.MarkDecorator:
    caught = pytest.mark.xfail(strict=True, raises=(AssertionError, pytest.fail.Exception))
    return pytest.mark.parametrize("bug", ["none", *(pytest.param(bug, marks=caught) for bug in bugs)])


@cases(BUGS_OF_AN_ORDER)
def test_an_order_is_billed_once(kafka: Kafka) -> None:
    order = str(uuid4())
    kafka.produce("orders", {"id": order, "cups": 3})
    kafka.assert_produced("invoices", {"order": order, "total": 6}, times=1)
    kafka.assert_produced("orders.dead", times=0)


@cases(BUGS_OF_AN_EMPTY_ORDER)
def test_an_empty_order_is_not_billed(kafka: Kafka) -> None:
    kafka.produce("orders", {"id": str(uuid4()), "cups": 0})
    kafka.assert_produced("invoices", times=0)
