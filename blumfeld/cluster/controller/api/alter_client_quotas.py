"""Handles AlterClientQuotas (49) for users, client IDs and IP addresses (KIP-546, KIP-612).

This module validates and stores quotas; the brokers enforce them. Unlike in Apache Kafka, an `ip` entity must be an IP
address: host names other than localhost are not resolved.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, ControllerState, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest, AlterClientQuotasResponse
from blumfeld.protocol.messages.metadata_log import ClientQuotaRecord
from blumfeld.security.principal import canonical_address
from blumfeld.security.quotas.limits import CLIENT_ID, IP, USER

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

_INT: Final = ("an INT", float(2**31 - 1))
_LONG: Final = ("a LONG", float(2**63 - 1))
_CLIENT_QUOTA_TYPES: Final = MappingProxyType(
    {
        "producer_byte_rate": _LONG,
        "consumer_byte_rate": _LONG,
        "request_percentage": None,
        "controller_mutation_rate": None,
    }
)
_IP_QUOTA_TYPES: Final = MappingProxyType({"connection_creation_rate": _INT})
_INTEGER_TOLERANCE: Final = 1e-6

QuotaTypes = Mapping[str, tuple[str, float] | None]
"""The value type of each quota, by quota name.

An integer quota maps to the name and the maximum of its type. A quota that allows fractions maps to None.
"""


def alter_client_quotas(
    state: ControllerState, request: AlterClientQuotasRequest
) -> Decision[AlterClientQuotasResponse]:
    """Set and remove the requested quotas. Each entity succeeds or fails independently."""
    results: dict[tuple[tuple[str, str | None], ...], ApiError] = {}
    records: list[Record] = []
    for entry in request.entries:
        components = {entity.entity_type: entity.entity_name for entity in entry.entity}
        entity = tuple(sorted(components.items(), key=lambda pair: pair[0]))
        requested = {op.key: None if op.remove else op.value for op in entry.ops}
        if entity in results or len(requested) < len(entry.ops):
            results[entity] = _invalid(f"Ignoring duplicate entity {_format_entity(components)}")
            continue
        result = _alter(components, requested, state.image.security.quotas.get(frozenset(entity), {}))
        if isinstance(result, ApiError):
            results[entity] = result
        else:
            results[entity] = NO_ERROR
            records += result
    entry_type = AlterClientQuotasResponse.Entry
    response = AlterClientQuotasResponse(
        entries=[
            entry_type(
                error_code=error.code,
                error_message=error.message,
                entity=[entry_type.Entity(entity_type=entity_type, entity_name=name) for entity_type, name in entity],
            )
            for entity, error in results.items()
        ]
    )
    return Decision([] if request.validate_only else records, response)


def _alter(
    entity: dict[str, str | None], requested: Mapping[str, float | None], current: Mapping[str, float]
) -> list[Record] | ApiError:
    quota_types = _quota_types(entity)
    if isinstance(quota_types, ApiError):
        return quota_types
    records: list[Record] = []
    for key, value in requested.items():
        if value is not None:
            error = _validate(quota_types, key, value)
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


def _quota_types(entity: dict[str, str | None]) -> QuotaTypes | ApiError:
    """Return the quota types that are valid for the entity, or an error if the entity is invalid."""
    if not entity:
        return _invalid("Invalid empty client quota entity")
    for entity_type, name in entity.items():
        if entity_type not in (USER, CLIENT_ID, IP):
            return _invalid(f"Unhandled client quota entity type: {entity_type}")
        if name == "":
            return _invalid(f"Empty {entity_type} not supported")
    if IP not in entity:
        return _CLIENT_QUOTA_TYPES
    if len(entity) > 1:
        return _invalid("Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId")
    name = entity[IP]
    if name is not None and canonical_address(name) is None:
        return _invalid(f"{name} is not a valid IP address. Host names are not resolved; specify an address.")
    return _IP_QUOTA_TYPES


def _validate(quota_types: QuotaTypes, key: str, value: float) -> str | None:
    if key not in quota_types:
        return f"Invalid configuration key {key}"
    if not value > 0:
        return f"Quota {key} must be greater than 0"
    integer_type = quota_types[key]
    if integer_type is not None:
        name, maximum = integer_type
        if value > maximum:
            return f"Proposed value for {key} is too large for {name}."
        if value % 1 > _INTEGER_TOLERANCE:
            return f"{key} cannot be a fractional value."
    return None


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)


def _format_entity(entity: dict[str, str | None]) -> str:
    names = ", ".join(f"{entity_type}={'null' if name is None else name}" for entity_type, name in entity.items())
    return f"ClientQuotaEntity(entries={{{names}}})"
