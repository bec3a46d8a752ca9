"""Handles CreateAcls (30) and DeleteAcls (31) on the controller (KIP-140, KIP-290).

This module validates and stores ACLs; `blumfeld.security` enforces them.

Invariants:
- No two ACLs differ only in their IDs. Creating an existing ACL succeeds without writing a record.
- All valid changes of a request are written in one batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import MAX_RECORDS_PER_OPERATION, NO_ERROR, ApiError, Decision, Turn
from blumfeld.cluster.controller.error_responses import refusal
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_acls import CreateAclsRequest, CreateAclsResponse
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest, DeleteAclsResponse
from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord, RemoveAccessControlEntryRecord
from blumfeld.security.acls import CLUSTER_NAME, Filter, Operation, PatternType, Permission, ResourceType

if TYPE_CHECKING:
    from blumfeld.protocol.messages.describe_acls import DescribeAclsRequest
    from blumfeld.protocol.schema import Record

_Rule = tuple[int, str, int, str, str, int, int]

WITHOUT_AUTHORIZER: Final = "No Authorizer is configured."
_CONCRETE: Final = {
    "resource type": (ResourceType, ResourceType.TOPIC),
    "pattern type": (PatternType, PatternType.LITERAL),
    "operation": (Operation, Operation.ALL),
    "permission type": (Permission, Permission.DENY),
}
"""The enum fields of an ACL, each with its lowest value that is valid outside a filter."""


def create_acls(turn: Turn, request: CreateAclsRequest) -> Decision[CreateAclsResponse]:
    """Create every valid ACL in the request. Creating an ACL that already exists is not an error."""
    if not turn.settings.has_authorizer:
        return Decision([], refusal(request, ErrorCode.SECURITY_DISABLED, WITHOUT_AUTHORIZER))  # type: ignore[arg-type]
    results, wanted = [], dict[_Rule, CreateAclsRequest.Creation]()
    for creation in request.creations:
        error = _why_not(creation)
        results.append(CreateAclsResponse.Result(error_code=error.code, error_message=error.message))
        if not error.is_failure:
            wanted[_rule(creation)] = creation
    for rule in _existing(turn.image.security.acls, {creation.principal for creation in wanted.values()}):
        wanted.pop(rule, None)
    if len(wanted) > MAX_RECORDS_PER_OPERATION:
        message = f"Cannot create more than {MAX_RECORDS_PER_OPERATION} ACLs in one request. Split the request."
        return Decision([], refusal(request, ErrorCode.INVALID_REQUEST, message))  # type: ignore[arg-type]
    records: list[Record] = [
        AccessControlEntryRecord(
            id=turn.entropy.uuid(),
            resource_type=creation.resource_type,
            resource_name=creation.resource_name,
            pattern_type=creation.resource_pattern_type,
            principal=creation.principal,
            host=creation.host,
            operation=creation.operation,
            permission_type=creation.permission_type,
        )
        for creation in wanted.values()
    ]
    return Decision(records, CreateAclsResponse(results=results))


def are_new(acls: Mapping[bytes, AccessControlEntryRecord], creations: Iterable[CreateAclsRequest.Creation]) -> bool:
    """Return whether at least one of the requested ACLs does not exist yet."""
    wanted = {_rule(creation): creation.principal for creation in creations}
    return not wanted.keys() <= set(_existing(acls, set(wanted.values())))


def are_gone(
    acls: Mapping[bytes, AccessControlEntryRecord], deleted: Sequence[DeleteAclsResponse.FilterResult.MatchingAcl]
) -> bool:
    """Return whether all of the deleted ACLs are absent from `acls`."""
    rules = {
        (a.resource_type, a.resource_name, a.pattern_type, a.principal, a.host, a.operation, a.permission_type)
        for a in deleted
    }
    return rules.isdisjoint(_existing(acls, {acl.principal for acl in deleted}))


def _why_not(creation: CreateAclsRequest.Creation) -> ApiError:
    numbers = (
        creation.resource_type,
        creation.resource_pattern_type,
        creation.operation,
        creation.permission_type,
    )
    for (what, (kinds, first)), number in zip(_CONCRETE.items(), numbers, strict=True):
        if not first <= number <= max(kinds):
            return _invalid(f"Invalid {what} {kinds(number).name if number in tuple(kinds) else number}")
    if creation.resource_type == ResourceType.CLUSTER and creation.resource_name != CLUSTER_NAME:
        return _invalid(f"The only valid name for the CLUSTER resource is {CLUSTER_NAME}")
    if not creation.resource_name:
        return _invalid("Invalid empty resource name")
    if ":" not in creation.principal:
        return _invalid(f"Invalid principal {creation.principal!r}: expected the form User:name")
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


def delete_acls(turn: Turn, request: DeleteAclsRequest) -> Decision[DeleteAclsResponse]:
    """Delete every ACL that matches a filter. Several filters may match the same ACL."""
    if not turn.settings.has_authorizer:
        return Decision([], refusal(request, ErrorCode.SECURITY_DISABLED, WITHOUT_AUTHORIZER))  # type: ignore[arg-type]
    acls = turn.image.security.acls
    by_name: dict[str, list[AccessControlEntryRecord]] = {}
    for acl in acls.values():
        by_name.setdefault(acl.resource_name, []).append(acl)
    results, gone = [], dict[bytes, None]()
    for wanted in request.filters:
        error = _why_not_filter(wanted)
        matching = []
        if not error.is_failure:
            found = filter_of(wanted)
            is_exact = found.resource_name is not None and found.pattern_type != PatternType.MATCH
            some = by_name.get(found.resource_name or "", ()) if is_exact else acls.values()
            matching = [acl for acl in some if found.matches(acl)]
            gone.update(dict.fromkeys(acl.id for acl in matching))
        results.append(
            DeleteAclsResponse.FilterResult(
                error_code=error.code, error_message=error.message, matching_acls=list(map(_shown, matching))
            )
        )
    if len(gone) > MAX_RECORDS_PER_OPERATION:
        message = f"Cannot delete more than {MAX_RECORDS_PER_OPERATION} ACLs in one request. Use narrower filters."
        return Decision([], refusal(request, ErrorCode.INVALID_REQUEST, message))  # type: ignore[arg-type]
    return Decision([RemoveAccessControlEntryRecord(id=i) for i in gone], DeleteAclsResponse(filter_results=results))


def _why_not_filter(wanted: DeleteAclsRequest.Filter) -> ApiError:
    numbers = (
        wanted.resource_type_filter,
        wanted.pattern_type_filter,
        wanted.operation,
        wanted.permission_type,
    )
    for (what, (kinds, _)), number in zip(_CONCRETE.items(), numbers, strict=True):
        if not 1 <= number <= max(kinds):
            return _invalid(f"Unknown {what} {number} in a filter")
    return NO_ERROR


def filter_of(wanted: DeleteAclsRequest.Filter | DescribeAclsRequest) -> Filter:
    """Convert a DeleteAcls filter or a DescribeAcls request to an ACL filter."""
    return Filter(
        wanted.resource_type_filter,
        wanted.resource_name_filter,
        wanted.pattern_type_filter,
        wanted.principal_filter,
        wanted.host_filter,
        wanted.operation,
        wanted.permission_type,
    )


def _shown(acl: AccessControlEntryRecord) -> DeleteAclsResponse.FilterResult.MatchingAcl:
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
