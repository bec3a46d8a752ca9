"""Tests that frames recorded from real clients and Apache Kafka round-trip byte for byte."""

from __future__ import annotations

import pytest

from blumfeld.protocol.frame import (
    decode_request_header,
    decode_response,
    encode_request,
    encode_response,
)
from blumfeld.protocol.keys import request_class
from tests.protocol.golden.exchanges import Exchange, clients, golden

EXCHANGES = [
    pytest.param(exchange, id=f"{client}-{exchange.key.title}-v{exchange.version}")
    for client in clients()
    for exchange in golden(client)
]

MIN_API_COUNTS = {"aiokafka": 25, "apache-kafka": 3, "confluent-kafka": 36, "kafka-python": 47}
"""The minimum number of distinct APIs in each client's recording."""


TRAILING_BYTES = {
    "confluent-kafka-Metadata-v13": 3,
    "confluent-kafka-AlterUserScramCredentials-v0": 1,
}
"""The number of trailing bytes after the last field of a request. librdkafka sends them and Kafka ignores them."""


def whole_frame(body: bytes) -> bytes:
    return len(body).to_bytes(4, "big") + body


@pytest.mark.parametrize("exchange", EXCHANGES)
def test_recorded_request_round_trips(exchange: Exchange, request: pytest.FixtureRequest) -> None:
    header, body = decode_request_header(exchange.request)
    assert (header.request_api_key, header.request_api_version) == (exchange.key, exchange.version)
    message = request_class(exchange.key).decode(body, exchange.version)
    written = encode_request(exchange.key, exchange.version, header.correlation_id, header.client_id, message)
    extra = TRAILING_BYTES.get(request.node.callspec.id, 0)
    assert b"".join(written) == whole_frame(exchange.request[: len(exchange.request) - extra])


@pytest.mark.parametrize("exchange", EXCHANGES)
def test_recorded_response_round_trips(exchange: Exchange) -> None:
    correlation_id, response = decode_response(exchange.response, exchange.key, exchange.version)
    written = encode_response(correlation_id, exchange.version, response)
    assert b"".join(written) == whole_frame(exchange.response)


@pytest.mark.parametrize("client", MIN_API_COUNTS)
def test_recording_covers_the_apis_of_the_client(client: str) -> None:
    assert len({exchange.key for exchange in golden(client)}) >= MIN_API_COUNTS[client]
