"""DescribeClientQuotas 0–1: list the quotas of the entities that match a filter (KIP-546)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest, DescribeClientQuotasResponse
from blumfeld.security.quotas.limits import CLIENT_ID, IP, USER

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.security import QuotaEntity

EXACTLY: Final = 0
ANY: Final = 2
_MATCH_TYPES: Final = ("MATCH_TYPE_EXACT", "MATCH_TYPE_DEFAULT", "MATCH_TYPE_SPECIFIED")

Filter = dict[str, tuple[str | None] | None]
"""A map from entity type to the required name in a 1-tuple (None is the default entity), or to None for any name."""


def describe_client_quotas(
    broker: Broker, context: Context, request: DescribeClientQuotasRequest
) -> DescribeClientQuotasResponse:
    """Return the entities that match every filter component. A strict filter excludes entities with other types."""
    del context
    wanted = _filter(request)
    if isinstance(wanted, DescribeClientQuotasResponse):
        return wanted
    told = DescribeClientQuotasResponse.Entry
    return DescribeClientQuotasResponse(
        error_code=ErrorCode.NONE,
        error_message="",
        entries=[
            told(
                entity=[told.Entity(entity_type=kind, entity_name=name) for kind, name in entity],
                values=[told.Value(key=key, value=value) for key, value in quotas.items()],
            )
            for entity, quotas in broker.image.security.quotas.items()
            if _matches(entity, wanted, strict=request.strict)
        ],
    )


def _matches(entity: QuotaEntity, wanted: Filter, *, strict: bool) -> bool:
    names = dict(entity)
    if strict and len(names) != len(wanted):
        return False
    return all(kind in names and (name is None or names[kind] == name[0]) for kind, name in wanted.items())


def _filter(request: DescribeClientQuotasRequest) -> Filter | DescribeClientQuotasResponse:
    wanted: Filter = {}
    for component in request.components:
        kind, how, name = component.entity_type, component.match_type, component.match
        if not kind:
            return _refused("Invalid empty entity type.")
        if kind in wanted:
            return _refused(f"Entity type {kind} cannot appear more than once in the filter.")
        if kind not in (USER, CLIENT_ID, IP):
            return _refused(f"Unsupported entity type {kind}", ErrorCode.UNSUPPORTED_VERSION)
        if how not in range(len(_MATCH_TYPES)):
            return _refused(f"Unknown match type {how}")
        if (how == EXACTLY) is (name is None):
            but = "set match string to null" if name is None else "also specified a match string"
            return _refused(f"Request specified {_MATCH_TYPES[how]}, but {but}.")
        wanted[kind] = None if how == ANY else (name,)
    if IP in wanted and len(wanted) > 1:
        return _refused(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId"
            " filter component."
        )
    return wanted


def _refused(message: str, code: ErrorCode = ErrorCode.INVALID_REQUEST) -> DescribeClientQuotasResponse:
    return DescribeClientQuotasResponse(error_code=code, error_message=message, entries=None)
