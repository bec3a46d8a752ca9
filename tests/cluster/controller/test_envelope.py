"""Envelope requests that forward a client's request from a broker to the controller."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.api_table import CONTROLLER_APIS, HandlerKind, decider
from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.envelope import ForwardedRequest, unwrap_envelope, wrap_response
from blumfeld.cluster.membership.envelope import unwrap, wrap
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.security.principal import ANONYMOUS, Principal
from tests.cluster.controller.harness import new_topic

REQUEST = CreateTopicsRequest(topics=[new_topic("orders", 1, 1)])
ALICE = Principal("User", "alice", by_token=True)


def header(version: int) -> RequestHeader:
    return RequestHeader(
        request_api_key=ApiKey.CREATE_TOPICS, request_api_version=version, correlation_id=77, client_id="me"
    )


@pytest.mark.parametrize("version", range(2, 8))
def test_envelope_round_trip(version: int) -> None:
    envelope = wrap(REQUEST, header(version), client_host="10.1.2.3", principal=ALICE)
    enclosed = unwrap_envelope(envelope)
    assert isinstance(enclosed, ForwardedRequest)
    assert enclosed.request == REQUEST
    assert (enclosed.header.correlation_id, enclosed.header.request_api_version) == (77, version)
    assert enclosed.context == ControllerContext(
        version, principal=ALICE, client_host="10.1.2.3", client_id="me", forwarded=True
    )
    response = CreateTopicsResponse(topics=[])
    assert unwrap(wrap_response(enclosed, response), ApiKey.CREATE_TOPICS, version) == response


def test_envelope_with_ipv6_address_and_no_principal() -> None:
    envelope = wrap(REQUEST, header(7), client_host="::1", principal=ALICE)
    envelope.request_principal = None
    enclosed = unwrap_envelope(envelope)
    assert isinstance(enclosed, ForwardedRequest)
    assert (enclosed.context.client_host, enclosed.context.principal) == ("::1", ANONYMOUS)


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"request_data": b""}, ErrorCode.INVALID_REQUEST),
        ({"request_data": b"\x00\x13\x00\x07\x00\x00\x00\x01\xff\xff\x00"}, ErrorCode.INVALID_REQUEST),
        ({"request_data": b"\x7f\x13\x00\x07\x00\x00\x00\x01\xff\xff\x00"}, ErrorCode.INVALID_REQUEST),
        ({"request_principal": b"\x00\x00\x05"}, ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE),
        ({"request_principal": b"\x00\x09\x05"}, ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE),
        ({"client_host_address": b"\x01\x02"}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_malformed_envelope_is_rejected(changes: dict[str, Any], code: ErrorCode) -> None:
    envelope = wrap(REQUEST, header(7), client_host="127.0.0.1", principal=ALICE)
    for name, value in changes.items():
        setattr(envelope, name, value)
    assert unwrap_envelope(envelope) is code


def test_api_table_is_sorted_and_names_its_deciders() -> None:
    keys = list(CONTROLLER_APIS)
    assert keys == sorted(keys)
    for key, row in CONTROLLER_APIS.items():
        assert (decider(key) is not None) == (row.handler_kind is HandlerKind.DECIDER)
