"""Tests which requests a fault matches and when it fires."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.control.injection.fault import Fault
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.keys import ApiKey


def fault(seed: int = 1, **what: Any) -> Fault:
    return Fault(id="1", entropy=SeededEntropy(seed), **what)


def met(fault: Fault, requests: int, client_id: str = "waiter") -> str:
    """Return one character per request: `x` if the fault fires and `.` otherwise."""
    return "".join(".x"[fault.should_fire(ApiKey.PRODUCE, client_id, lambda: [("orders", 1)])] for _ in range(requests))


@pytest.mark.parametrize(
    ("what", "expected"),
    [
        ({}, "xxxx"),
        ({"times": 2}, "xx.."),
        ({"after": 1, "times": 2}, ".xx."),
        ({"topic": "orders"}, "xxxx"),
        ({"topic": "orders", "partition": 1}, "xxxx"),
        ({"topic": "orders", "partition": 0}, "...."),
        ({"topic": "bills"}, "...."),
        ({"client_id": "waiter"}, "xxxx"),
        ({"client_id": "cook"}, "...."),
        ({"apis": frozenset({ApiKey.FETCH})}, "...."),
        ({"probability": 0.0}, "...."),
    ],
    ids=str,
)
def test_fault_fires_only_for_matching_requests(what: dict[str, Any], expected: str) -> None:
    assert met(fault(**what), 4) == expected


@pytest.mark.parametrize(
    "client_id", ["blumfeld-testing", "blumfeld-console", "broker-2-fetcher", "broker-1-txn-markers", "raft-3"]
)
def test_internal_clients_are_exempt_unless_named(client_id: str) -> None:
    assert met(fault(), 2, client_id) == ".."
    assert met(fault(client_id=client_id), 2, client_id) == "xx"


def test_probability_is_repeatable_with_the_same_seed() -> None:
    assert (
        met(fault(7, probability=0.5), 50) == met(fault(7, probability=0.5), 50) != met(fault(8, probability=0.5), 50)
    )
