"""ACL authorization with the semantics of Apache Kafka's StandardAuthorizer.

A matching DENY overrides every ALLOW. Without a matching ALLOW, access is denied, unless no ACL applies to the resource
and `allow.everyone.if.no.acl.found` is set. Super users are always allowed.

To stay fast with thousands of ACLs, each principal's ACLs are indexed once by name and prefix, and decisions are cached
until the ACLs change.

Invariant: `Permissions` and `AclIndex` objects are snapshots that ignore later ACL changes, so worker threads can use
them. For a current decision, get new `Permissions` from the authorizer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from blumfeld.security.acls import (
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    WILDCARD,
    WILDCARD_PRINCIPAL,
    Acl,
    Operation,
    PatternType,
    ResourceType,
    operation_masks,
)
from blumfeld.security.principal import Principal, canonical_address, is_in_range

MAX_CACHE_ENTRIES: Final = 10_000
"""The maximum number of cached decisions, and of cached (principal, host) pairs."""
MAX_CACHED_NAME_LENGTH: Final = 249
"""The maximum length of a resource name in the decision cache.

The limit keeps clients from filling memory with long names.
"""
PLACEHOLDER_RESOURCE: Final = "hardcode"
"""A placeholder name that stands for any resource without its own ACL.

It is used in access checks. Apache Kafka uses the same technique.
"""

OperationMasks = tuple[int, int]
"""The bit masks of allowed and denied operations."""
_EMPTY_MASKS: Final = (0, 0)


class _ResourceTypeIndex:
    """An index of the ACLs for one resource type."""

    __slots__ = ("_lengths", "literal", "prefixed", "wildcard")

    def __init__(self) -> None:
        self.literal: dict[str, OperationMasks] = {}
        self.prefixed: dict[str, OperationMasks] = {}
        self.wildcard: OperationMasks = _EMPTY_MASKS
        self._lengths: tuple[int, ...] = ()

    def add(self, acl: Acl) -> None:
        allowed, denied = operation_masks(acl)
        table = self.prefixed if acl.pattern_type == PatternType.PREFIXED else self.literal
        before = table.get(acl.resource_name, _EMPTY_MASKS)
        table[acl.resource_name] = (before[0] | allowed, before[1] | denied)

    def finish(self) -> None:
        self.wildcard = self.literal.pop(WILDCARD, _EMPTY_MASKS)
        self._lengths = tuple(sorted(set(map(len, self.prefixed))))

    def masks_for(self, name: str) -> OperationMasks:
        """Return two bit masks: the operations that a resource's ACLs allow, and the operations that they deny."""
        allowed, denied = self.wildcard
        literal = self.literal.get(name)
        if literal is not None:
            allowed, denied = allowed | literal[0], denied | literal[1]
        for masks in self._by_prefix(name):
            allowed, denied = allowed | masks[0], denied | masks[1]
        return allowed, denied

    def _by_prefix(self, name: str) -> Iterator[OperationMasks]:
        for length in self._lengths:
            if length > len(name):
                return
            masks = self.prefixed.get(name[:length])
            if masks is not None:
                yield masks

    def allows_any(self, bit: int) -> bool:
        """Return whether the ACL patterns allow the operation on at least one resource name."""
        if self.wildcard[1] & bit:
            return False
        if self.wildcard[0] & bit:
            return True
        for table in (self.literal, self.prefixed):
            for name, (allowed, denied) in table.items():
                if allowed & bit and not denied & bit and not any(masks[1] & bit for masks in self._by_prefix(name)):
                    return True
        return False

    def is_denied_nowhere(self, bit: int) -> bool:
        return not any(denied & bit for table in (self.literal, self.prefixed) for _, denied in table.values())


class AclIndex:
    """An ACL index that caches authorization decisions. Clients to which the same ACLs apply share one index.

    Args:
        acls: The ACLs that apply to those clients.
        all_acls: An index of every ACL in the cluster, used to recognize resources without ACLs. It is None unless
            `allow.everyone.if.no.acl.found` is set.
    """

    __slots__ = ("_all", "_by_type", "_decisions")

    def __init__(self, acls: Iterable[Acl], all_acls: AclIndex | None = None) -> None:
        self._by_type: dict[int, _ResourceTypeIndex] = {}
        for acl in acls:
            self._by_type.setdefault(acl.resource_type, _ResourceTypeIndex()).add(acl)
        for table in self._by_type.values():
            table.finish()
        self._all = all_acls
        self._decisions: dict[tuple[int, str], int] = {}

    def operations(self, resource_type: int, name: str) -> int:
        """Return the bit mask of the operations allowed on a resource."""
        decision = self._decisions.get((resource_type, name))
        if decision is None:
            decision = self._decide(resource_type, name)
            if len(name) > MAX_CACHED_NAME_LENGTH:
                return decision
            if len(self._decisions) >= MAX_CACHE_ENTRIES:
                self._decisions.clear()
            self._decisions[resource_type, name] = decision
        return decision

    def _decide(self, resource_type: int, name: str) -> int:
        if self._all is not None and self._all.has_no_acl_for(resource_type, name):
            return SUPPORTED_OPERATIONS[resource_type]
        table = self._by_type.get(resource_type)
        if table is None:
            return 0
        allowed, denied = table.masks_for(name)
        return allowed & ~denied & SUPPORTED_OPERATIONS[resource_type]

    def has_no_acl_for(self, resource_type: int, name: str) -> bool:
        """Return whether no ACL in this index applies to a resource."""
        table = self._by_type.get(resource_type)
        return table is None or table.masks_for(name) == _EMPTY_MASKS

    def allows(self, operation: int, resource_type: int, name: str) -> bool:
        """Return whether an operation is allowed on a resource."""
        return bool(self.operations(resource_type, name) >> operation & 1)

    def allows_any(self, operation: int, resource_type: int) -> bool:
        """Return whether an operation is allowed on at least one resource of a type."""
        if self.allows(operation, resource_type, PLACEHOLDER_RESOURCE):
            return True
        table = self._by_type.get(resource_type)
        return table is not None and table.allows_any(1 << operation)

    def allows_all(self, operation: int, resource_type: int) -> bool:
        """Return whether an operation is allowed on every resource of a type.

        The check is conservative: it may return False even if the operation is allowed on every existing resource.
        """
        if self._all is not None and resource_type not in self._all._by_type:
            return True
        table = self._by_type.get(resource_type)
        bit = 1 << operation
        return table is not None and bool(table.wildcard[0] & ~table.wildcard[1] & bit) and table.is_denied_nowhere(bit)


class Permissions:
    """The permissions of one principal connecting from one host."""

    __slots__ = ("_host", "_log_denial", "_principal", "rules")

    def __init__(self, rules: AclIndex, principal: Principal, host: str, log_denial: Callable[[str], None]) -> None:
        self.rules = rules
        """The index of the ACLs that apply to this principal.

        Checks that must not log denials, such as the filtering of a list, use it directly.
        """
        self._principal = principal
        self._host = host
        self._log_denial = log_denial

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Return whether the principal may perform an operation on a resource. Denials are logged."""
        if self.rules.allows(operation, resource_type, name):
            return True
        type_name = resource_type.name.lower().replace("_", " ")
        self._log_denial(
            f"Principal {self._principal} is denied {operation.name} on {type_name} {name!r} from host {self._host}"
        )
        return False

    def may_cluster(self, operation: Operation) -> bool:
        """Return whether the principal may perform an operation on the cluster. Denials are logged."""
        return self.may(operation, ResourceType.CLUSTER, CLUSTER_NAME)

    # Checks used by request handlers.

    def may_read(self, topic: str) -> bool:
        """Return whether the principal may read a topic. Denials are logged."""
        return self.may(Operation.READ, ResourceType.TOPIC, topic)

    def may_describe(self, topic: str) -> bool:
        """Return whether the principal may describe a topic. Denials are logged."""
        return self.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)

    def is_topic_visible(self, name: str) -> bool:
        """Return whether the principal may describe a topic, without logging a denial."""
        return self.rules.allows(Operation.DESCRIBE, ResourceType.TOPIC, name)

    @property
    def all_topics_visible(self) -> bool:
        """True if the principal may describe every topic."""
        return self.rules.allows_all(Operation.DESCRIBE, ResourceType.TOPIC)

    def may_create_topic(self, name: str) -> bool:
        """Return whether the principal may both create and describe a topic."""
        return self.is_topic_visible(name) and (
            self.rules.allows(Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME)
            or self.rules.allows(Operation.CREATE, ResourceType.TOPIC, name)
        )

    # The authorized operations fields of responses.

    def topic_operations(self, name: str) -> int:
        return self.rules.operations(ResourceType.TOPIC, name)

    def group_operations(self, group_id: str) -> int:
        return self.rules.operations(ResourceType.GROUP, group_id)

    def cluster_operations(self) -> int:
        """Return the bit mask of the operations allowed on the cluster.

        The result is 0 if the principal lacks DESCRIBE on the cluster.
        """
        operations = self.rules.operations(ResourceType.CLUSTER, CLUSTER_NAME)
        return operations if operations >> Operation.DESCRIBE & 1 else 0


class Authorizer:
    """The authorizer that determines each principal's permissions from the cluster's ACLs.

    Args:
        super_users: The principals, as strings, that are allowed every operation.
        allow_if_no_acl: Whether resources without any ACL are open to everyone.
        log_denial: A callback that receives one message per denied operation.
    """

    def __init__(self, super_users: Iterable[str], *, allow_if_no_acl: bool, log_denial: Callable[[str], None]) -> None:
        self._super_users = frozenset(super_users)
        self._allow_if_no_acl = allow_if_no_acl
        self._log_denial = log_denial
        self._acls: Mapping[bytes, Acl] = {}
        self._by_principal: dict[str, dict[bytes, Acl]] = {}
        self._permissions: dict[tuple[Principal, str], Permissions | None] = {}
        self._rules: dict[tuple[str, frozenset[str]], AclIndex] = {}
        self._all: AclIndex | None = None

    def update_acls(self, acls: Mapping[bytes, Acl]) -> None:
        """Replace the ACLs, which are keyed by ID. An ID must always refer to the same ACL."""
        if acls is self._acls:
            return
        for removed_id in self._acls.keys() - acls.keys():
            principal_acls = self._by_principal[self._acls[removed_id].principal]
            del principal_acls[removed_id]
            if not principal_acls:
                del self._by_principal[self._acls[removed_id].principal]
        for new in acls.keys() - self._acls.keys():
            self._by_principal.setdefault(acls[new].principal, {})[new] = acls[new]
        self._acls = acls
        self._permissions, self._rules, self._all = {}, {}, None

    def permissions_for(self, principal: Principal, host: str) -> Permissions | None:
        """Return the current permissions of a principal on a host, or None for a super user."""
        try:
            return self._permissions[principal, host]
        except KeyError:
            if len(self._permissions) >= MAX_CACHE_ENTRIES:
                self._permissions = {}
            access = self._permissions[principal, host] = self._build_permissions(principal, host)
            return access

    def _build_permissions(self, principal: Principal, host: str) -> Permissions | None:
        name = str(principal)
        if name in self._super_users:
            return None
        canonical_host = _canonical(host)
        acls = [*self._by_principal.get(name, {}).values(), *self._by_principal.get(WILDCARD_PRINCIPAL, {}).values()]
        hosts = frozenset(pattern for pattern in {acl.host for acl in acls} if _matches(pattern, canonical_host))
        key = (name if name in self._by_principal else WILDCARD_PRINCIPAL, hosts)
        rules = self._rules.get(key)
        if rules is None:
            applicable = (acl for acl in acls if acl.host in hosts)
            rules = self._rules[key] = AclIndex(applicable, self._every_acl() if self._allow_if_no_acl else None)
        return Permissions(rules, principal, host, self._log_denial)

    def _every_acl(self) -> AclIndex:
        if self._all is None:
            self._all = AclIndex(self._acls.values())
        return self._all


def _matches(pattern: str, canonical_host: str) -> bool:
    """Return whether an ACL's host, which is a wildcard, an address or a CIDR range, matches a client's address."""
    if "/" in pattern:
        return is_in_range(canonical_host, pattern)
    return pattern == WILDCARD or _canonical(pattern) == canonical_host


def _canonical(host: str) -> str:
    return (canonical_address(host) or host) if ":" in host else host
