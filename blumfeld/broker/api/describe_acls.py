"""DescribeAcls 1–3: list the ACLs in this node's metadata that match a filter (KIP-140, KIP-290)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.api.acls import filter_of
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.messages.describe_acls import DescribeAclsRequest, DescribeAclsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Context, Member, Reply
    from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord
    from blumfeld.security.acls import Filter

_Resource = DescribeAclsResponse.Resource


FEW: Final = 200


def describe_acls(
    member: Member, context: Context, request: DescribeAclsRequest
) -> Reply[DescribeAclsResponse | EncodedResponse]:
    """Return the matching ACLs grouped by resource. A large set of ACLs is searched in a worker thread."""
    if not member.config.str("authorizer.class.name"):
        message = "No Authorizer is configured on the broker"
        return DescribeAclsResponse(error_code=ErrorCode.SECURITY_DISABLED, error_message=message, resources=[])
    wanted = filter_of(request)
    acls, version = member.image.security.acls, context.api_version
    if len(acls) > FEW:
        return member.computing.do(lambda: EncodedResponse(_described(acls.values(), wanted), version))
    return _described(acls.values(), wanted)


def _described(acls: Iterable[AccessControlEntryRecord], wanted: Filter) -> DescribeAclsResponse:
    resources: dict[tuple[int, str, int], _Resource] = {}
    for acl in filter(wanted.matches, acls):
        key = (acl.resource_type, acl.resource_name, acl.pattern_type)
        resource = resources.get(key)
        if resource is None:
            resource = resources[key] = _Resource(
                resource_type=acl.resource_type, resource_name=acl.resource_name, pattern_type=acl.pattern_type, acls=[]
            )
        resource.acls.append(
            _Resource.Acl(
                principal=acl.principal, host=acl.host, operation=acl.operation, permission_type=acl.permission_type
            )
        )
    return DescribeAclsResponse(error_code=ErrorCode.NONE, error_message=None, resources=list(resources.values()))
