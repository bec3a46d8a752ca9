"""List, create and delete access control lists (ACLs)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from blumfeld.client.errors import ClientError, NodeConnectionError, check
from blumfeld.protocol.messages.create_acls import CreateAclsRequest
from blumfeld.protocol.messages.delete_acls import DeleteAclsRequest
from blumfeld.protocol.messages.describe_acls import DescribeAclsRequest
from blumfeld.security.acls import (
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    WILDCARD,
    AclBinding,
    AclFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

__all__ = [
    "CLUSTER_NAME",
    "SUPPORTED_OPERATIONS",
    "WILDCARD",
    "AclBinding",
    "AclFilter",
    "Operation",
    "PatternType",
    "Permission",
    "ResourceType",
    "create_acls",
    "delete_acls",
    "describe_remaining_grants",
    "list_acls",
]

ACLS = "access control lists"
_ALL_USERS = f"User:{WILDCARD}"


async def list_acls(cluster: ClusterClient, acl_filter: AclFilter) -> list[AclBinding]:
    """Return the ACLs that match the filter."""
    request = DescribeAclsRequest(
        resource_type_filter=acl_filter.resource_type,
        resource_name_filter=acl_filter.resource_name,
        pattern_type_filter=acl_filter.pattern_type,
        principal_filter=acl_filter.principal,
        host_filter=acl_filter.host,
        operation=acl_filter.operation,
        permission_type=acl_filter.permission_type,
    )
    response = await cluster.retry(lambda: cluster.any_broker(request), only_timeouts=True)
    check(response.error_code, ACLS, response.error_message)
    return [
        AclBinding(
            r.resource_type, r.resource_name, r.pattern_type, a.principal, a.host, a.operation, a.permission_type
        )
        for r in response.resources
        for a in r.acls
    ]


async def create_acls(cluster: ClusterClient, rules: Sequence[AclBinding]) -> None:
    """Create the given ACLs. An ACL that already exists is not an error."""
    request = CreateAclsRequest(
        creations=[
            CreateAclsRequest.Creation(
                resource_type=rule.resource_type,
                resource_name=rule.resource_name,
                resource_pattern_type=rule.pattern_type,
                principal=rule.principal,
                host=rule.host,
                operation=rule.operation,
                permission_type=rule.permission_type,
            )
            for rule in rules
        ]
    )

    async def attempt() -> None:
        for result in (await cluster.any_broker(request)).results:
            check(result.error_code, ACLS, result.error_message)

    await cluster.retry(attempt)


async def delete_acls(cluster: ClusterClient, filters: Iterable[AclFilter]) -> list[AclBinding]:
    """Delete the ACLs that match any of the filters and return the deleted ACLs."""
    request = DeleteAclsRequest(
        filters=[
            DeleteAclsRequest.Filter(
                resource_type_filter=acl_filter.resource_type,
                resource_name_filter=acl_filter.resource_name,
                pattern_type_filter=acl_filter.pattern_type,
                principal_filter=acl_filter.principal,
                host_filter=acl_filter.host,
                operation=acl_filter.operation,
                permission_type=acl_filter.permission_type,
            )
            for acl_filter in filters
        ]
    )

    async def attempt() -> list[AclBinding]:
        deleted: dict[AclBinding, None] = {}
        for result in (await cluster.any_broker(request)).filter_results:
            check(result.error_code, ACLS, result.error_message)
            for a in result.matching_acls:
                check(a.error_code, ACLS, a.error_message)
                rule = AclBinding(
                    a.resource_type,
                    a.resource_name,
                    a.pattern_type,
                    a.principal,
                    a.host,
                    a.operation,
                    a.permission_type,
                )
                deleted[rule] = None
        return list(deleted)

    return await cluster.retry(attempt)


async def describe_remaining_grants(
    cluster: ClusterClient, filters: Sequence[AclFilter], removed: Iterable[AclBinding]
) -> str:
    """Return a warning that names the allow ACLs that still grant what `filters` were to revoke, or an empty string.

    Examples are a prefixed ACL, an ACL for all operations, and an ACL for `User:*`.
    """
    by_resource: dict[AclFilter, list[AclFilter]] = {}
    for each in filters:
        if each.permission_type != Permission.DENY:
            grants = AclFilter(each.resource_type, each.resource_name, PatternType.MATCH)
            by_resource.setdefault(grants._replace(permission_type=Permission.ALLOW), []).append(each)
    remaining: set[AclBinding] = set()
    try:
        for grants, revoked in by_resource.items():
            rules = await list_acls(cluster, grants)
            remaining.update(rule for rule in rules if any(_overlaps(rule, each) for each in revoked))
    except (ClientError, NodeConnectionError) as error:  # for example, the caller has revoked its own access
        return f"could not check whether other ACLs still grant this access: {error}"
    remaining.difference_update(removed)  # the broker may not have applied the removal yet
    lines = "".join(f"\n  {' '.join(rule.display_fields)}" for rule in sorted(remaining))
    return lines and f"these ACLs were not selected, and still grant access:{lines}"


def _overlaps(rule: AclBinding, revoked: AclFilter) -> bool:
    """Return whether an ACL covers a principal, host and operation that a filter selects."""
    is_range = "/" in rule.host or "/" in (revoked.host or "")
    return (
        (revoked.principal in (None, rule.principal) or rule.principal == _ALL_USERS)
        and (revoked.host in (None, WILDCARD, rule.host) or rule.host == WILDCARD or is_range)
        and (revoked.operation in (Operation.ANY, Operation.ALL, rule.operation) or rule.operation == Operation.ALL)
    )
