"""Tests for the filters of DescribeClientQuotas."""

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.helpers.simulated_broker import simulated_broker

EXACT, DEFAULT, ANY = range(3)
ENTITIES = {
    "ann": {"user": "ann"},
    "ann's shop": {"user": "ann", "client-id": "shop"},
    "ann's default": {"user": "ann", "client-id": None},
    "bob's shop": {"user": "bob", "client-id": "shop"},
}
QUOTAS = {name: {"producer_byte_rate": 1e6 + n, "consumer_byte_rate": 2e6 + n} for n, name in enumerate(ENTITIES)}
ANN, SHOP = ("user", EXACT, "ann"), ("client-id", EXACT, "shop")


@pytest.fixture(scope="module")
def broker():
    entries = [
        {
            "entity": [{"entity_type": kind, "entity_name": value} for kind, value in entity.items()],
            "ops": [{"key": key, "value": value} for key, value in QUOTAS[name].items()],
        }
        for name, entity in ENTITIES.items()
    ]
    with simulated_broker({}) as broker:
        broker.run(broker.require(ApiKey.ALTER_CLIENT_QUOTAS, {"entries": entries}))
        yield broker


def describe(broker, components, *, strict=False):
    components = [{"entity_type": kind, "match_type": how, "match": name} for kind, how, name in components]
    return broker.run(broker.send(ApiKey.DESCRIBE_CLIENT_QUOTAS, {"components": components, "strict": strict}))


@pytest.mark.parametrize(
    ("components", "strict", "names"),
    [
        ([], False, list(ENTITIES)),
        ([ANN], False, ["ann", "ann's shop", "ann's default"]),
        ([ANN], True, ["ann"]),
        ([ANN, SHOP], False, ["ann's shop"]),
        ([SHOP, ANN], True, ["ann's shop"]),
        ([ANN, ("client-id", DEFAULT, None)], False, ["ann's default"]),
        ([("user", ANY, None), SHOP], False, ["ann's shop", "bob's shop"]),
    ],
)
def test_entity_must_match_every_component(broker, components, strict, names):
    entries = describe(broker, components, strict=strict).entries
    assert [{e.entity_type: e.entity_name for e in entry.entity} for entry in entries] == [ENTITIES[n] for n in names]
    assert [{quota.key: quota.value for quota in entry.values} for entry in entries] == [QUOTAS[n] for n in names]


@pytest.mark.parametrize("invalid", [ANN, ("ip", ANY, None), ("client-id", EXACT, None), ("", ANY, None)])
def test_invalid_component_after_a_valid_one_is_rejected(broker, invalid):
    assert describe(broker, [ANN, invalid]).error_code == ErrorCode.INVALID_REQUEST
