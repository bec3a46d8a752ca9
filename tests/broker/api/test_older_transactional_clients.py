"""Tests for requests of older transactional clients that disconnect before the request is processed."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from blumfeld.broker.api.end_txn import end_txn
from blumfeld.broker.api.init_producer_id import init_producer_id
from blumfeld.coordinator.runtime.lazy_response import LazyResponse
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest


@pytest.mark.parametrize(
    ("handler", "request_"),
    [
        (end_txn, EndTxnRequest(transactional_id="id")),
        (init_producer_id, InitProducerIdRequest(transactional_id="id", producer_id=-1, producer_epoch=-1)),
    ],
)
def test_request_of_a_disconnected_client_is_not_started(handler: Callable[..., Any], request_: Any) -> None:
    asked = []

    async def ask() -> None:
        asked.append(request_)

    transactions = SimpleNamespace(end=lambda *_: LazyResponse(ask), init_producer_id=lambda _: LazyResponse(ask))
    response = handler(SimpleNamespace(transactions=transactions), SimpleNamespace(api_version=1), request_)
    response.close()
    assert not asked
