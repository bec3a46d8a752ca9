"""Differential steps that set, describe and remove client quotas."""

from __future__ import annotations

from collections.abc import Mapping

from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest
from tests.helpers.waiting import wait_until
from tests.interop.differential.script import Script

Entity = Mapping[str, str | None]
ENTITIES: dict[str, tuple[Entity, str]] = {
    "user": ({"user": "ann"}, "producer_byte_rate"),
    "default user": ({"user": None}, "consumer_byte_rate"),
    "client": ({"client-id": "app, é=1"}, "request_percentage"),
    "default client": ({"client-id": None}, "controller_mutation_rate"),
    "client of a user": ({"user": "ann", "client-id": "app"}, "producer_byte_rate"),
    "any client of a user": ({"user": "ann", "client-id": None}, "producer_byte_rate"),
    "client of any user": ({"user": None, "client-id": "app"}, "producer_byte_rate"),
    "any client of any user": ({"user": None, "client-id": None}, "producer_byte_rate"),
    "address": ({"ip": "127.0.0.9"}, "connection_creation_rate"),
    "default address": ({"ip": None}, "connection_creation_rate"),
    "address with a quota of users": ({"ip": "127.0.0.9"}, "producer_byte_rate"),
    "user with a quota of addresses": ({"user": "ann"}, "connection_creation_rate"),
    "address and user": ({"ip": "127.0.0.9", "user": "ann"}, "connection_creation_rate"),
    "nobody": ({}, "producer_byte_rate"),
    "empty user": ({"user": ""}, "producer_byte_rate"),
    "unknown type": ({"group": "g"}, "producer_byte_rate"),
    "unknown quota": ({"user": "ann"}, "no_such_rate"),
}
VALUES = (1.0, 0.0, -1.0, 0.5, 1e10, 1e19)
FILTERS: dict[str, list[tuple[str, int, str | None]]] = {
    "everything": [],
    "a user": [("user", 0, "ann")],
    "the default user": [("user", 1, None)],
    "any user": [("user", 2, None)],
    "a user and any client": [("user", 0, "ann"), ("client-id", 2, None)],
    "an address": [("ip", 0, "127.0.0.9")],
    "any address": [("ip", 2, None)],
    "no type": [("", 0, "ann")],
    "unknown type": [("group", 0, "g")],
    "unknown match": [("user", 3, None)],
    "a name too many": [("user", 2, "ann")],
    "a name too few": [("user", 0, None)],
    "a type twice": [("user", 0, "ann"), ("user", 2, None)],
    "address and user": [("ip", 2, None), ("user", 2, None)],
}


def _alter(*entries: tuple[Entity, list[tuple[str, float | None]]], only: bool = False) -> AlterClientQuotasRequest:
    made = AlterClientQuotasRequest.Entry
    return AlterClientQuotasRequest(
        entries=[
            made(
                entity=[made.Entity(entity_type=kind, entity_name=name) for kind, name in entity.items()],
                ops=[made.Op(key=key, value=value or 0.0, remove=value is None) for key, value in wanted],
            )
            for entity, wanted in entries
        ],
        validate_only=only,
    )


def _describe(script: Script, step: str, version: int = 1) -> None:
    for name, components in FILTERS.items():
        for strict in (False, True):
            asked = [
                DescribeClientQuotasRequest.Component(entity_type=kind, match_type=how, match=match)
                for kind, how, match in components
            ]
            request = DescribeClientQuotasRequest(components=asked, strict=strict)
            script.record(f"client quotas/{step}/{name}{' alone' if strict else ''}", request, version)


def _has(script: Script, user: str) -> bool:
    """Return whether the broker reports a quota for `user`."""
    asked = [DescribeClientQuotasRequest.Component(entity_type="user", match_type=0, match=user)]
    return bool(script.send_unrecorded(DescribeClientQuotasRequest(components=asked, strict=False), 1).entries)


def client_quotas(script: Script) -> None:
    """Set a quota for each entity, try invalid values and each filter, then remove all quotas."""
    for name, (entity, key) in ENTITIES.items():
        script.record(f"client quotas/set/{name}", _alter((entity, [(key, 1e9)])), 1)
    for key in ("producer_byte_rate", "request_percentage"):
        for value in VALUES:
            request = _alter(({"user": "values"}, [(key, value)]), only=True)
            script.record(f"client quotas/{key}/{value}", request, 0)
    for value in VALUES:
        request = _alter(({"ip": "127.0.0.8"}, [("connection_creation_rate", value)]), only=True)
        script.record(f"client quotas/connection_creation_rate/{value}", request, 0)
    ann: Entity = {"user": "twice"}
    script.record("client quotas/nothing", _alter(), 1)
    script.record("client quotas/a key twice", _alter((ann, [("producer_byte_rate", 1.0)] * 2)), 1)
    script.record("client quotas/an entity twice", _alter(*[(ann, [("consumer_byte_rate", 1e9)])] * 2), 1)
    script.record("client quotas/remove what is not there", _alter((ann, [("request_percentage", None)])), 1)
    wait_until(lambda: _has(script, "twice"))
    _describe(script, "described")
    gone = [(entity, [(key, None)]) for entity, key in (*ENTITIES.values(), (ann, "consumer_byte_rate"))]
    for entity, removed in gone:
        script.send_unrecorded(_alter((entity, removed)), 1)
    wait_until(lambda: not _has(script, "twice"))
    _describe(script, "gone", 0)


SECTIONS = (client_quotas,)
