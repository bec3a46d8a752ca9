"""Handles AlterClientQuotas (49) for users, client IDs and IP addresses (KIP-546, KIP-612).

This module validates and stores quotas; the brokers enforce them. Unlike in Apache Kafka, an `ip` entity must be an IP
address: host names other than localhost are not resolved.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, Decision, Turn
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest, AlterClientQuotasResponse
from blumfeld.protocol.messages.metadata_log import ClientQuotaRecord
from blumfeld.security.principal import address
from blumfeld.security.quotas.limits import CLIENT_ID, IP, USER

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

_INT: Final = ("an INT", float(2**31 - 1))
_LONG: Final = ("a LONG", float(2**63 - 1))
_OF_CLIENTS: Final = MappingProxyType(
    {
        "producer_byte_rate": _LONG,
        "consumer_byte_rate": _LONG,
        "request_percentage": None,
        "controller_mutation_rate": None,
    }
)
_OF_ADDRESSES: Final = MappingProxyType({"connection_creation_rate": _INT})
_NEARLY_WHOLE: Final = 1e-6

Kinds = Mapping[str, tuple[str, float] | None]
"""Maps a quota name to the name and maximum of its integer type, or to None if fractional values are allowed."""


def alter_client_quotas(turn: Turn, request: AlterClientQuotasRequest) -> Decision[AlterClientQuotasResponse]:
    """Set and remove the requested quotas. Each entity succeeds or fails independently."""
    results: dict[tuple[tuple[str, str | None], ...], ApiError] = {}
    records: list[Record] = []
    for entry in request.entries:
        named = {entity.entity_type: entity.entity_name for entity in entry.entity}
        entity = tuple(sorted(named.items(), key=lambda pair: pair[0]))
        wanted = {op.key: None if op.remove else op.value for op in entry.ops}
        if entity in results or len(wanted) < len(entry.ops):
            results[entity] = _invalid(f"Ignoring duplicate entity {_shown(named)}")
            continue
        made = _alter(named, wanted, turn.image.security.quotas.get(frozenset(entity), {}))
        if isinstance(made, ApiError):
            results[entity] = made
        else:
            results[entity] = NO_ERROR
            records += made
    told = AlterClientQuotasResponse.Entry
    response = AlterClientQuotasResponse(
        entries=[
            told(
                error_code=error.code,
                error_message=error.message,
                entity=[told.Entity(entity_type=kind, entity_name=name) for kind, name in entity],
            )
            for entity, error in results.items()
        ]
    )
    return Decision([] if request.validate_only else records, response)


def _alter(
    entity: dict[str, str | None], wanted: Mapping[str, float | None], current: Mapping[str, float]
) -> list[Record] | ApiError:
    kinds = _kinds(entity)
    if isinstance(kinds, ApiError):
        return kinds
    records: list[Record] = []
    for key, value in wanted.items():
        if value is not None:
            error = _why_not(kinds, key, value)
            if error is not None:
                return _invalid(error)
        if value != current.get(key):
            records.append(
                ClientQuotaRecord(
                    entity=[ClientQuotaRecord.Entity(entity_type=k, entity_name=n) for k, n in entity.items()],
                    key=key,
                    value=value or 0.0,
                    remove=value is None,
                )
            )
    return records


def _kinds(entity: dict[str, str | None]) -> Kinds | ApiError:
    """Return the quota types that are valid for the entity, or an error if the entity is invalid."""
    if not entity:
        return _invalid("Invalid empty client quota entity")
    for kind, name in entity.items():
        if kind not in (USER, CLIENT_ID, IP):
            return _invalid(f"Unhandled client quota entity type: {kind}")
        if name == "":
            return _invalid(f"Empty {kind} not supported")
    if IP not in entity:
        return _OF_CLIENTS
    if len(entity) > 1:
        return _invalid("Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId")
    name = entity[IP]
    if name is not None and address(name) is None:
        return _invalid(f"{name} is not a valid IP address. Host names are not resolved; specify an address.")
    return _OF_ADDRESSES


def _why_not(kinds: Kinds, key: str, value: float) -> str | None:
    if key not in kinds:
        return f"Invalid configuration key {key}"
    if not value > 0:
        return f"Quota {key} must be greater than 0"
    whole = kinds[key]
    if whole is not None:
        name, most = whole
        if value > most:
            return f"Proposed value for {key} is too large for {name}."
        if value % 1 > _NEARLY_WHOLE:
            return f"{key} cannot be a fractional value."
    return None


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)


def _shown(entity: dict[str, str | None]) -> str:
    names = ", ".join(f"{kind}={'null' if name is None else name}" for kind, name in entity.items())
    return f"ClientQuotaEntity(entries={{{names}}})"
