"""AlterClientQuotas on the controller."""

from __future__ import annotations

import pytest

from blumfeld.cluster.controller.error_responses import error_response
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from tests.cluster.controller.harness import Controller

ALICE = (("user", "alice"), ("client-id", "shop"))
BOB = (("user", "bob"), ("client-id", None))
RATES = {"producer_byte_rate": 100.0, "consumer_byte_rate": 200.0}


def request(*alterations):
    """Build a request from pairs of an entity and its quotas. A quota of None is removed."""
    kind = AlterClientQuotasRequest.Entry
    entries = [
        kind(
            entity=[kind.Entity(entity_type=entity_type, entity_name=name) for entity_type, name in entity],
            ops=[kind.Op(key=key, value=value or 0.0, remove=value is None) for key, value in quotas.items()],
        )
        for entity, quotas in alterations
    ]
    return AlterClientQuotasRequest(entries=entries, validate_only=False)


def codes(response):
    return {frozenset((e.entity_type, e.entity_name) for e in r.entity): r.error_code for r in response.entries}


def test_each_entity_keeps_its_own_quotas():
    controller = Controller()
    controller.send(request((ALICE, RATES), (BOB, {"request_percentage": 5.0})))
    controller.send(request((ALICE[::-1], {"producer_byte_rate": None, "request_percentage": 7.0})))
    assert controller.image.security.quotas == {
        frozenset(ALICE): {"consumer_byte_rate": 200.0, "request_percentage": 7.0},
        frozenset(BOB): {"request_percentage": 5.0},
    }


@pytest.mark.parametrize(
    ("entity", "quotas"),
    [
        (ALICE, RATES | {"unknown": 1.0}),
        (ALICE, RATES | {"consumer_byte_rate": -1.0}),
        ((("user", "alice"), ("client-id", "")), RATES),
        ((("user", "alice"), ("unknown", "x")), RATES),
        ((("user", "alice"), ("ip", None)), RATES),
    ],
)
def test_one_invalid_part_rejects_only_its_entity(entity, quotas):
    controller = Controller()
    response = controller.send(request((entity, quotas), (BOB, RATES)))
    assert codes(response) == {frozenset(entity): ErrorCode.INVALID_REQUEST, frozenset(BOB): ErrorCode.NONE}
    assert controller.image.security.quotas == {frozenset(BOB): RATES}


def test_an_entity_with_reordered_components_is_a_duplicate():
    response = Controller().send(request((ALICE, RATES), (ALICE[::-1], RATES), (BOB, RATES)))
    assert codes(response) == {frozenset(ALICE): ErrorCode.INVALID_REQUEST, frozenset(BOB): ErrorCode.NONE}
    assert "{client-id=shop, user=alice}" in response.entries[0].error_message


def test_an_error_of_the_whole_request_is_reported_for_every_entity():
    response = error_response(request((ALICE, RATES), (BOB, RATES)), ErrorCode.NOT_CONTROLLER)
    assert codes(response) == dict.fromkeys(map(frozenset, (ALICE, BOB)), ErrorCode.NOT_CONTROLLER)
