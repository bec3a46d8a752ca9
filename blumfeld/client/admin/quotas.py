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
CLIENT_QUOTA_KEYS: Final = (
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
)
"""The quota keys that apply to users and client IDs."""
IP_QUOTA_KEYS: Final = ("connection_creation_rate",)

Entity: TypeAlias = Mapping[str, str | None]
"""A quota entity, as a mapping from entity type to name.

The name None stands for the default entity, as in `{"user": "alice", "client-id": None}`.
"""


class Quota(NamedTuple):
    """The quota values of one entity."""

    entity: Entity
    rates: Mapping[str, float]


async def list_quotas(cluster: ClusterClient) -> list[Quota]:
    """Return the quotas of all entities."""

    async def attempt() -> list[Quota]:
        response = await cluster.any_broker(DescribeClientQuotasRequest(components=[], strict=False))
        check(response.error_code, "quotas", response.error_message)
        return [
            Quota(
                # Reverse alphabetical order puts "user" before "client-id".
                dict(sorted(((part.entity_type, part.entity_name) for part in entry.entity), reverse=True)),
                {value.key: value.value for value in entry.values},
            )
            for entry in response.entries or ()
        ]

    return await cluster.retry(attempt)


async def change_quotas(cluster: ClusterClient, entity: Entity, changes: Mapping[str, float | None]) -> None:
    """Set the given quotas of an entity and leave the others unchanged. A value of None deletes the quota."""
    entry_type = AlterClientQuotasRequest.Entry
    entry = entry_type(
        entity=[entry_type.Entity(entity_type=entity_type, entity_name=name) for entity_type, name in entity.items()],
        ops=[entry_type.Op(key=key, value=rate or 0.0, remove=rate is None) for key, rate in changes.items()],
    )

    async def attempt() -> None:
        response = await cluster.any_broker(AlterClientQuotasRequest(entries=[entry], validate_only=False))
        for result in response.entries:
            check(result.error_code, f"quotas of {format_entity(entity)}", result.error_message)

    await cluster.retry(attempt)


def rate(text: str) -> float:
    """Parse a quota value. Raise ValueError if the text is not a non-negative decimal number."""
    if re.fullmatch(r"[0-9]+,[0-9]+", text):
        raise ValueError(f"invalid quota {text!r}: write either {text.replace(',', '.')} or {text.replace(',', '')}")
    if not re.fullmatch(r"[0-9]{1,18}(\.[0-9]{1,9})?", text):
        raise ValueError(f"invalid quota {text!r}: expected a non-negative number without a unit")
    return float(text)


def format_entity(entity: Entity) -> str:
    """Format an entity for display, such as `user alice, any client-id`."""
    return ", ".join(
        f"any {entity_type}" if name is None else f"{entity_type} {name}" for entity_type, name in entity.items()
    )
