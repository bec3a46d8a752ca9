"""Quotas of users, client ids and addresses: listed, set, removed (KIP-546)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.client.errors import check
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"
OF_CLIENTS: Final = ("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate")
"""What users and client ids can have."""
OF_ADDRESSES: Final = ("connection_creation_rate",)

Entity: TypeAlias = Mapping[str, str | None]
"""Whose quota it is: names by type, None for whoever has none of their own: `{"user": "alice", "client-id": None}`."""


class Quota(NamedTuple):
    """What one entity has."""

    entity: Entity
    rates: Mapping[str, float]


async def list_quotas(cluster: ClusterClient) -> list[Quota]:
    """All of them."""

    async def attempt() -> list[Quota]:
        answer = await cluster.any_broker(DescribeClientQuotasRequest(components=[], strict=False))
        check(answer.error_code, "quotas", answer.error_message)
        return [
            Quota(
                # users first: by chance the alphabet has it so, from its end
                dict(sorted(((part.entity_type, part.entity_name) for part in entry.entity), reverse=True)),
                {value.key: value.value for value in entry.values},
            )
            for entry in answer.entries or ()
        ]

    return await cluster.retry(attempt)


async def change_quotas(cluster: ClusterClient, entity: Entity, changes: Mapping[str, float | None]) -> None:
    """Set some quotas of one entity, and leave its others; None: no such quota any more."""
    kind = AlterClientQuotasRequest.Entry
    entry = kind(
        entity=[kind.Entity(entity_type=each, entity_name=name) for each, name in entity.items()],
        ops=[kind.Op(key=key, value=rate or 0.0, remove=rate is None) for key, rate in changes.items()],
    )

    async def attempt() -> None:
        answer = await cluster.any_broker(AlterClientQuotasRequest(entries=[entry], validate_only=False))
        for result in answer.entries:
            check(result.error_code, f"quotas of {words(entity)}", result.error_message)

    await cluster.retry(attempt)


def rate(text: str) -> float:
    """A quota as people write it. Raises ValueError."""
    if not re.fullmatch(r"[0-9]{1,18}(\.[0-9]{1,9})?", text):
        raise ValueError(f"a quota is a number, not {text!r}")
    return float(text)


def words(entity: Entity) -> str:
    """An entity as people are told of it: `user alice, any client-id`."""
    return ", ".join(f"any {kind}" if name is None else f"{kind} {name}" for kind, name in entity.items())
