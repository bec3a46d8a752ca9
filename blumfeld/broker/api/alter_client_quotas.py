"""AlterClientQuotas, versions 0–1: change the quotas of users, client IDs and IP addresses (KIP-546)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import wait_for_changes
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest, AlterClientQuotasResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.security import QuotaEntity


async def alter_client_quotas(
    broker: Broker, context: Context, request: AlterClientQuotasRequest
) -> AlterClientQuotasResponse:
    """Forward the request to the controller and wait until this broker's metadata has the new quotas."""
    before = broker.image
    response = await forward(broker, context, request)
    accepted = {_entity(entry) for entry in response.entries if not entry.error_code}
    if not request.validate_only and (changed := _changed(before.security.quotas, request, accepted)):
        await wait_for_changes(
            broker, before, lambda image: [image.security.quotas.get(entity, {}).get(key) for entity, key in changed]
        )
    return response


def _entity(entry: AlterClientQuotasRequest.Entry | AlterClientQuotasResponse.Entry) -> QuotaEntity:
    return frozenset((entity.entity_type, entity.entity_name) for entity in entry.entity)


def _changed(
    quotas: Mapping[QuotaEntity, Mapping[str, float]],
    request: AlterClientQuotasRequest,
    accepted: Collection[QuotaEntity],
) -> list[tuple[QuotaEntity, str]]:
    """Return the (entity, quota key) pairs for which the AlterClientQuotas request differs from the current `quotas`.

    Only the entities in `accepted` are considered. These are the entities for which the controller returned no error.
    """
    return [
        (entity, op.key)
        for entry in request.entries
        if (entity := _entity(entry)) in accepted
        for op in entry.ops
        if quotas.get(entity, {}).get(op.key) != (None if op.remove else op.value)
    ]
