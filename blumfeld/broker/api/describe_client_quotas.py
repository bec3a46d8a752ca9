"""DescribeClientQuotas, versions 0–1: list the quotas of the entities that match a filter (KIP-546)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest, DescribeClientQuotasResponse
from blumfeld.security.quotas.limits import CLIENT_ID, IP, USER

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.security import QuotaEntity

MATCH_EXACT: Final = 0
MATCH_SPECIFIED: Final = 2
_MATCH_TYPES: Final = ("MATCH_TYPE_EXACT", "MATCH_TYPE_DEFAULT", "MATCH_TYPE_SPECIFIED")

Filter = dict[str, tuple[str | None] | None]
"""A quota filter, as a mapping from entity type to the entity name that must match.

`(name,)` matches that name, `(None,)` matches the default entity, and None matches any name.
"""


def describe_client_quotas(
    broker: Broker, context: Context, request: DescribeClientQuotasRequest
) -> DescribeClientQuotasResponse:
    """Return the quota entities that match every component of the request's filter.

    With a strict filter, an entity matches only if the filter names all of its entity types (user, client ID or IP).
    """
    del context
    entity_filter = _filter(request)
    if isinstance(entity_filter, DescribeClientQuotasResponse):
        return entity_filter
    entry_type = DescribeClientQuotasResponse.Entry
    return DescribeClientQuotasResponse(
        error_code=ErrorCode.NONE,
        error_message="",
        entries=[
            entry_type(
                entity=[entry_type.Entity(entity_type=kind, entity_name=name) for kind, name in entity],
                values=[entry_type.Value(key=key, value=value) for key, value in quotas.items()],
            )
            for entity, quotas in broker.image.security.quotas.items()
            if _matches(entity, entity_filter, strict=request.strict)
        ],
    )


def _matches(entity: QuotaEntity, entity_filter: Filter, *, strict: bool) -> bool:
    names = dict(entity)
    if strict and len(names) != len(entity_filter):
        return False
    return all(kind in names and (name is None or names[kind] == name[0]) for kind, name in entity_filter.items())


def _filter(request: DescribeClientQuotasRequest) -> Filter | DescribeClientQuotasResponse:
    entity_filter: Filter = {}
    for component in request.components:
        kind, match_type, name = component.entity_type, component.match_type, component.match
        if not kind:
            return _error_response("Invalid empty entity type.")
        if kind in entity_filter:
            return _error_response(f"Entity type {kind} cannot appear more than once in the filter.")
        if kind not in (USER, CLIENT_ID, IP):
            return _error_response(f"Unsupported entity type {kind}", ErrorCode.UNSUPPORTED_VERSION)
        if match_type not in range(len(_MATCH_TYPES)):
            return _error_response(f"Unknown match type {match_type}")
        if (match_type == MATCH_EXACT) is (name is None):
            problem = "set match string to null" if name is None else "also specified a match string"
            return _error_response(f"Request specified {_MATCH_TYPES[match_type]}, but {problem}.")
        entity_filter[kind] = None if match_type == MATCH_SPECIFIED else (name,)
    if IP in entity_filter and len(entity_filter) > 1:
        return _error_response(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId"
            " filter component."
        )
    return entity_filter


def _error_response(message: str, code: ErrorCode = ErrorCode.INVALID_REQUEST) -> DescribeClientQuotasResponse:
    return DescribeClientQuotasResponse(error_code=code, error_message=message, entries=None)
