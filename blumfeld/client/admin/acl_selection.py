"""Validate a selection of principals, hosts, operations and resources, and convert it into ACLs or ACL filters.

`blumfeld acls`, `kafka-acls`, `up --acl`, seed files and the console all use this module. Its messages name the options
of `kafka-acls`.

Invariant: a host restricts only the principals of its own permission. A host that would restrict none of the given
principals is refused, because the result would then apply to every host.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_network
from itertools import product
from typing import Final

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

_O = Operation
_R = ResourceType

RESOURCE_OPTIONS: Final = {
    _R.TOPIC: "--topic",
    _R.GROUP: "--group",
    _R.TRANSACTIONAL_ID: "--transactional-id",
    _R.DELEGATION_TOKEN: "--delegation-token",
    _R.USER: "--user-principal",
    _R.CLUSTER: "--cluster",
}
CLUSTER: Final = (_R.CLUSTER, CLUSTER_NAME)
ROLES: Final[dict[str, dict[ResourceType, tuple[Operation, ...]]]] = {
    "producer": {_R.TOPIC: (_O.WRITE, _O.DESCRIBE, _O.CREATE), _R.TRANSACTIONAL_ID: (_O.WRITE, _O.DESCRIBE)},
    "consumer": {_R.TOPIC: (_O.READ, _O.DESCRIBE), _R.GROUP: (_O.READ,)},
    "idempotent": {_R.CLUSTER: (_O.IDEMPOTENT_WRITE,)},
}
"""The operations that each shortcut, such as `--producer`, selects on each resource type."""


@dataclass(frozen=True, slots=True)
class AclSelection:
    """The ACLs that a command or form selects. The constructor raises ValueError if the fields conflict.

    A principal without a type prefix is a `User`.
    """

    principals: Sequence[str] = ()
    """The principals that were given without a permission. New ACLs allow them, and filters also match deny ACLs."""
    allowed: Sequence[str] = ()
    denied: Sequence[str] = ()
    allow_hosts: Sequence[str] = ()
    deny_hosts: Sequence[str] = ()
    operations: Sequence[Operation] = ()
    roles: Sequence[str] = ()
    resources: Sequence[tuple[ResourceType, str]] = ()
    pattern: PatternType | None = None

    def __post_init__(self) -> None:
        if self.deny_hosts and self.has_principal and not self.denied:
            raise ValueError(
                "--deny-host requires --deny-principal. To block a host, give the principal with --deny-principal; "
                "to allow only certain hosts, use --allow-host"
            )
        if self.allow_hosts and self.denied and not (self.principals or self.allowed):
            raise ValueError("--allow-host requires --allow-principal. With --deny-principal, use --deny-host")
        kinds = {kind for kind, _ in self.resources}
        if "idempotent" in self.roles and "producer" not in self.roles:
            raise ValueError("--idempotent requires --producer")
        if self.roles and (self.operations or self.denied):
            raise ValueError("--producer and --consumer cannot be combined with --operation or --deny-principal")
        if "consumer" in self.roles and not {_R.TOPIC, _R.GROUP} <= kinds:
            raise ValueError("--consumer needs a --topic and a --group")
        if "producer" in self.roles and _R.TOPIC not in kinds:
            raise ValueError("--producer needs a --topic")
        if list(self.roles) == ["consumer"] and kinds & {_R.CLUSTER, _R.TRANSACTIONAL_ID}:
            raise ValueError("--consumer selects nothing on --cluster or --transactional-id. Use a separate rule")

    @property
    def has_principal(self) -> bool:
        return bool(self.principals or self.allowed or self.denied)

    def rules(self) -> list[AclBinding]:
        """Return the ACLs to create. Raises ValueError if a principal or a resource is missing or empty."""
        if self.pattern in (PatternType.MATCH, PatternType.ANY):
            raise ValueError(
                f"--resource-pattern-type {self.pattern.name.lower()} can only be used to list or remove ACLs, not "
                "to add them"
            )
        if not self.has_principal:
            raise ValueError("Missing principal: give a PRINCIPAL or --deny-principal")
        if not self.resources:
            raise ValueError("Missing resource: give --topic, --group, --cluster or --transactional-id")
        self._check_not_empty()
        entries = [
            *product([Permission.ALLOW], (*self.principals, *self.allowed), self.allow_hosts or [WILDCARD]),
            *product([Permission.DENY], self.denied, self.deny_hosts or [WILDCARD]),
        ]
        rules: dict[AclBinding, None] = {}
        for (kind, name), (permission, principal, host) in product(self.resources, entries):
            pattern = self.pattern_of(kind, PatternType.LITERAL)
            for operation in self._operations_on(kind):
                rules[AclBinding(kind, name, pattern, _with_type(principal), host, operation, permission)] = None
        return list(rules)

    def filters(self) -> list[AclFilter]:
        """Return the filters that match the selected ACLs. Raises ValueError.

        A field that was not given matches any value, except that a role matches only the ACLs that it creates.
        """
        if self.roles:
            return [
                AclFilter(*rule)._replace(pattern_type=self.pattern_of(rule.resource_type, PatternType.LITERAL))
                for rule in replace(self, pattern=None).rules()
            ]
        self._check_not_empty()
        resources: Sequence[tuple[int, str | None]] = self.resources or [(_R.ANY, None)]
        entries = list(self._filter_entries()) or [(Permission.ANY, None, None)]
        return [
            AclFilter(kind, name, self.pattern_of(kind, PatternType.ANY), principal, host, operation, permission)
            for (kind, name), (permission, principal, host), operation in product(
                resources, entries, self.operations or [_O.ANY]
            )
        ]

    def warnings(self) -> Iterator[str]:
        """Describe each part of the selection that Apache Kafka accepts, but that has no effect."""
        for kind, name in self.resources:
            if self.roles and not self._operations_on(kind):
                yield f"{RESOURCE_OPTIONS[kind]} has no effect with --{self.roles[0]}. Give it in a separate rule."
            if name == WILDCARD and self.pattern is PatternType.PREFIXED:
                yield "The prefix * matches only names that start with *. For all names, use the literal pattern type."
        for principal in (*self.principals, *self.allowed, *self.denied):
            if principal.endswith(":"):
                yield f"The principal {principal} has an empty name and matches no user. For all users, use User:*."
        for host in (*self.allow_hosts, *self.deny_hosts):
            if host != WILDCARD and not _is_address(host):
                yield f"The host {host} matches no client. Give one IP address or CIDR range."

    def _filter_entries(self) -> Iterator[tuple[Permission, str | None, str | None]]:
        """Yield the permission, principal and host of each filter."""
        if not self.has_principal:
            yield from product([Permission.ALLOW], [None], self.allow_hosts)
            yield from product([Permission.DENY], [None], self.deny_hosts)
        unqualified = Permission.ALLOW if self.denied or self.allow_hosts else Permission.ANY
        for permission, principals, hosts in (
            (unqualified, self.principals, self.allow_hosts),
            (Permission.ALLOW, self.allowed, self.allow_hosts),
            (Permission.DENY, self.denied, self.deny_hosts),
        ):
            yield from product([permission], map(_with_type, principals), hosts or (None,))

    def _check_not_empty(self) -> None:
        for label, values in (
            ("principal", (*self.principals, *self.allowed, *self.denied)),
            ("host", (*self.allow_hosts, *self.deny_hosts)),
            *((f"{RESOURCE_OPTIONS[kind]} name", [name]) for kind, name in self.resources),
        ):
            if "" in values:
                raise ValueError(f"A {label} is empty. Give a value, and check for an unset shell variable")

    def pattern_of(self, kind: int, default: PatternType) -> PatternType:
        """Return the pattern type for a resource. A principal's cluster ACL is literal even beside prefixed ones."""
        if kind == _R.CLUSTER and self.pattern is PatternType.PREFIXED and self.has_principal:
            return PatternType.LITERAL
        return self.pattern or default

    def _operations_on(self, kind: ResourceType) -> Iterable[Operation]:
        if self.roles:
            return dict.fromkeys(operation for role in self.roles for operation in ROLES[role].get(kind, ()))
        operations = self.operations or (_O.ALL,)
        for operation in operations:
            if operation is not _O.ALL and not SUPPORTED_OPERATIONS[kind] >> operation & 1:
                valid = ", ".join(o.name.lower() for o in Operation if SUPPORTED_OPERATIONS[kind] >> o & 1)
                resource_label = kind.name.lower().replace("_", " ")
                raise ValueError(
                    f"{operation.name.lower()} is not a valid operation on a {resource_label}. Choose from {valid}"
                )
        return operations


def _with_type(principal: str) -> str:
    return principal if ":" in principal else f"User:{principal}"


def _is_address(host: str) -> bool:
    try:
        ip_network(host, strict=False)
    except ValueError:
        return False
    return True
