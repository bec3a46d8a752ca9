"""List, set and delete the quotas of users, client IDs and IP addresses (KIP-546)."""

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
"""The quota keys that apply to users and client IDs."""
OF_ADDRESSES: Final = ("connection_creation_rate",)

Entity: TypeAlias = Mapping[str, str | None]
"""A quota entity as names by entity type, with None for the default: `{"user": "alice", "client-id": None}`."""


class Quota(NamedTuple):
    """The quota values of one entity."""

    entity: Entity
    rates: Mapping[str, float]


async def list_quotas(cluster: ClusterClient) -> list[Quota]:
    """Return the quotas of all entities."""

    async def attempt() -> list[Quota]:
        answer = await cluster.any_broker(DescribeClientQuotasRequest(components=[], strict=False))
        check(answer.error_code, "quotas", answer.error_message)
        return [
            Quota(
                # Reverse alphabetical order puts "user" before "client-id".
                dict(sorted(((part.entity_type, part.entity_name) for part in entry.entity), reverse=True)),
                {value.key: value.value for value in entry.values},
            )
            for entry in answer.entries or ()
        ]

    return await cluster.retry(attempt)


async def change_quotas(cluster: ClusterClient, entity: Entity, changes: Mapping[str, float | None]) -> None:
    """Set the given quotas of an entity and leave the others unchanged. A value of None deletes the quota."""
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
    """Parse a quota value. Raise ValueError if the text is not a non-negative decimal number."""
    if not re.fullmatch(r"[0-9]{1,18}(\.[0-9]{1,9})?", text):
        raise ValueError(f"invalid quota {text!r}: expected a non-negative number")
    return float(text)


def words(entity: Entity) -> str:
    """Format an entity for display, such as `user alice, any client-id`."""
    return ", ".join(f"any {kind}" if name is None else f"{kind} {name}" for kind, name in entity.items())
