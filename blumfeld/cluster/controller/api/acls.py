"""Handles CreateAcls (30) and DeleteAcls (31) on the controller (KIP-140, KIP-290).

This module validates and stores ACLs; `blumfeld.security` enforces them.

Invariants:
- No two ACLs differ only in their IDs. Creating an existing ACL succeeds without writing a record.
- All valid changes of a request are written in one batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import (
    MAX_RECORDS_PER_OPERATION,
    NO_ERROR,
    ApiError,
    ControllerState,
    Decision,
)
from blumfeld.cluster.controller.error_responses import error_response
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_acls import CreateAclsRequest, CreateAclsResponse
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest, DeleteAclsResponse
from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord, RemoveAccessControlEntryRecord
from blumfeld.security.acls import CLUSTER_NAME, AclFilter, Operation, PatternType, Permission, ResourceType
from blumfeld.security.principal import address_range

if TYPE_CHECKING:
    from blumfeld.protocol.messages.describe_acls import DescribeAclsRequest
    from blumfeld.protocol.schema import Record

_Rule = tuple[int, str, int, str, str, int, int]

NO_AUTHORIZER_MESSAGE: Final = "No Authorizer is configured."
_MAX_RANGE_LENGTH: Final = 100
_ENUM_FIELDS: Final = {
    "resource type": (ResourceType, ResourceType.TOPIC),
    "pattern type": (PatternType, PatternType.LITERAL),
    "operation": (Operation, Operation.ALL),
    "permission type": (Permission, Permission.DENY),
}
"""The enum fields of an ACL, each with the lowest value that a new ACL may use.

Lower values, such as UNKNOWN and ANY, are not valid in an ACL.
"""


def create_acls(state: ControllerState, request: CreateAclsRequest) -> Decision[CreateAclsResponse]:
    """Create every valid ACL in the request. Creating an ACL that already exists is not an error."""
    if not state.settings.has_authorizer:
        return Decision([], error_response(request, ErrorCode.SECURITY_DISABLED, NO_AUTHORIZER_MESSAGE))
    results, requested = [], dict[_Rule, CreateAclsRequest.Creation]()
    for creation in request.creations:
        error = _validate(creation, has_cidr_acls=state.image.features.has_cidr_acls)
        results.append(CreateAclsResponse.Result(error_code=error.code, error_message=error.message))
        if not error.is_failure:
            requested[_rule(creation)] = creation
    for rule in _existing(state.image.security.acls, {creation.principal for creation in requested.values()}):
        requested.pop(rule, None)
    if len(requested) > MAX_RECORDS_PER_OPERATION:
        message = f"Cannot create more than {MAX_RECORDS_PER_OPERATION} ACLs in one request. Split the request."
        return Decision([], error_response(request, ErrorCode.INVALID_REQUEST, message))
    records: list[Record] = [
        AccessControlEntryRecord(
            id=state.entropy.uuid(),
            resource_type=creation.resource_type,
            resource_name=creation.resource_name,
            pattern_type=creation.resource_pattern_type,
            principal=creation.principal,
            host=creation.host,
            operation=creation.operation,
            permission_type=creation.permission_type,
        )
        for creation in requested.values()
    ]
    return Decision(records, CreateAclsResponse(results=results))


def any_missing(
    acls: Mapping[bytes, AccessControlEntryRecord], creations: Iterable[CreateAclsRequest.Creation]
) -> bool:
    """Return whether at least one of the requested ACLs does not exist yet."""
    requested = {_rule(creation): creation.principal for creation in creations}
    return not requested.keys() <= set(_existing(acls, set(requested.values())))


def all_deleted(
    acls: Mapping[bytes, AccessControlEntryRecord], deleted: Sequence[DeleteAclsResponse.FilterResult.MatchingAcl]
) -> bool:
    """Return whether `acls` contains none of the ACLs that a DeleteAcls response lists as deleted."""
    rules = {
        (a.resource_type, a.resource_name, a.pattern_type, a.principal, a.host, a.operation, a.permission_type)
        for a in deleted
    }
    return rules.isdisjoint(_existing(acls, {acl.principal for acl in deleted}))


def _validate(creation: CreateAclsRequest.Creation, *, has_cidr_acls: bool) -> ApiError:
    numbers = (
        creation.resource_type,
        creation.resource_pattern_type,
        creation.operation,
        creation.permission_type,
    )
    for (field_name, (enum_type, minimum)), number in zip(_ENUM_FIELDS.items(), numbers, strict=True):
        if not minimum <= number <= max(enum_type):
            return _invalid(f"Invalid {field_name} {enum_type(number).name if number in tuple(enum_type) else number}")
    if creation.resource_type == ResourceType.CLUSTER and creation.resource_name != CLUSTER_NAME:
        return _invalid(f"The only valid name for the CLUSTER resource is {CLUSTER_NAME}")
    if not creation.resource_name:
        return _invalid("Invalid empty resource name")
    if ":" not in creation.principal:
        return _invalid(f"Invalid principal {creation.principal!r}: expected the form User:name")
    if not creation.host:
        return _invalid("Invalid empty host: expected an IP address, a CIDR range or *")
    if "/" in creation.host and not has_cidr_acls:
        message = "A CIDR range as host requires metadata.version 4.4-IV1. Run `blumfeld features --release 4.4`."
        return ApiError(ErrorCode.UNSUPPORTED_VERSION, message)
    if "/" in creation.host and (len(creation.host) > _MAX_RANGE_LENGTH or address_range(creation.host) is None):
        return _invalid(f"Invalid CIDR range {creation.host[:80]!r}: expected a form such as 10.0.0.0/8 or fd00::/8")
    return NO_ERROR


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)


def _rule(creation: CreateAclsRequest.Creation) -> _Rule:
    return (
        creation.resource_type,
        creation.resource_name,
        creation.resource_pattern_type,
        creation.principal,
        creation.host,
        creation.operation,
        creation.permission_type,
    )


def _existing(acls: Mapping[bytes, AccessControlEntryRecord], principals: set[str]) -> Iterable[_Rule]:
    return [
        (a.resource_type, a.resource_name, a.pattern_type, a.principal, a.host, a.operation, a.permission_type)
        for a in acls.values()
        if a.principal in principals
    ]


def delete_acls(state: ControllerState, request: DeleteAclsRequest) -> Decision[DeleteAclsResponse]:
    """Delete every ACL that matches a filter. Several filters may match the same ACL."""
    if not state.settings.has_authorizer:
        return Decision([], error_response(request, ErrorCode.SECURITY_DISABLED, NO_AUTHORIZER_MESSAGE))
    acls = state.image.security.acls
    by_name: dict[str, list[AccessControlEntryRecord]] = {}
    for acl in acls.values():
        by_name.setdefault(acl.resource_name, []).append(acl)
    results, deleted_ids = [], dict[bytes, None]()
    for requested in request.filters:
        error = _validate_filter(requested)
        matching = []
        if not error.is_failure:
            acl_filter = to_acl_filter(requested)
            is_exact = acl_filter.resource_name is not None and acl_filter.pattern_type != PatternType.MATCH
            candidates = by_name.get(acl_filter.resource_name or "", ()) if is_exact else acls.values()
            matching = [acl for acl in candidates if acl_filter.matches(acl)]
            deleted_ids.update(dict.fromkeys(acl.id for acl in matching))
        results.append(
            DeleteAclsResponse.FilterResult(
                error_code=error.code, error_message=error.message, matching_acls=list(map(_to_matching_acl, matching))
            )
        )
    if len(deleted_ids) > MAX_RECORDS_PER_OPERATION:
        message = f"Cannot delete more than {MAX_RECORDS_PER_OPERATION} ACLs in one request. Use narrower filters."
        return Decision([], error_response(request, ErrorCode.INVALID_REQUEST, message))
    return Decision(
        [RemoveAccessControlEntryRecord(id=i) for i in deleted_ids], DeleteAclsResponse(filter_results=results)
    )


def _validate_filter(requested: DeleteAclsRequest.Filter) -> ApiError:
    numbers = (
        requested.resource_type_filter,
        requested.pattern_type_filter,
        requested.operation,
        requested.permission_type,
    )
    for (field_name, (enum_type, _)), number in zip(_ENUM_FIELDS.items(), numbers, strict=True):
        if not 1 <= number <= max(enum_type):
            return _invalid(f"Unknown {field_name} {number} in a filter")
    return NO_ERROR


def to_acl_filter(requested: DeleteAclsRequest.Filter | DescribeAclsRequest) -> AclFilter:
    """Convert a DeleteAcls filter or a DescribeAcls request to an ACL filter."""
    return AclFilter(
        requested.resource_type_filter,
        requested.resource_name_filter,
        requested.pattern_type_filter,
        requested.principal_filter,
        requested.host_filter,
        requested.operation,
        requested.permission_type,
    )


def _to_matching_acl(acl: AccessControlEntryRecord) -> DeleteAclsResponse.FilterResult.MatchingAcl:
    return DeleteAclsResponse.FilterResult.MatchingAcl(
        error_code=ErrorCode.NONE,
        error_message=None,
        resource_type=acl.resource_type,
        resource_name=acl.resource_name,
        pattern_type=acl.pattern_type,
        principal=acl.principal,
        host=acl.host,
        operation=acl.operation,
        permission_type=acl.permission_type,
    )
