"""ListGroups, versions 0–5: list the groups that this broker coordinates, by state (KIP-518) or type (KIP-848)."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse


def list_groups(broker: Broker, context: Context, request: ListGroupsRequest) -> ListGroupsResponse:
    """Return the groups that match the filters, or an error while a coordinator partition is loading."""
    return broker.groups.list_groups(request.states_filter, request.types_filter)
