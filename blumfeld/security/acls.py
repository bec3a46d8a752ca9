"""Apache Kafka's ACL model: resource types, operations, permissions and filters.

The enum values are the protocol's codes. An ACL is any object with the fields of `AccessControlEntryRecord`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Final, NamedTuple, Protocol


class ResourceType(IntEnum):
    """The type of resource that an ACL applies to."""

    UNKNOWN = 0
    ANY = 1
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(IntEnum):
    """How the resource name of an ACL is matched: literally or as a prefix.

    ANY and MATCH are used only in filters. MATCH selects all ACLs that apply to a resource.
    """

    UNKNOWN = 0
    ANY = 1
    MATCH = 2
    LITERAL = 3
    PREFIXED = 4


class Operation(IntEnum):
    """An ACL operation. Its numeric code is also its bit position in a response's authorized operations field."""

    UNKNOWN = 0
    ANY = 1
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


class Permission(IntEnum):
    """The permission type of an ACL: allow or deny."""

    UNKNOWN = 0
    ANY = 1
    DENY = 2
    ALLOW = 3


CLUSTER_NAME: Final = "kafka-cluster"
WILDCARD: Final = "*"
WILDCARD_PRINCIPAL: Final = "User:*"


class Acl(Protocol):
    """An object with the fields of an `AccessControlEntryRecord`."""

    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int


class AclBinding(NamedTuple):
    """An ACL without the ID under which the cluster stores it, like Kafka's `AclBinding`."""

    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int

    @property
    def display_fields(self) -> tuple[str, ...]:
        """The ACL's fields in display form, such as `User:alice allow read topic orders literal *`."""
        return (
            self.principal,
            Permission(self.permission_type).name.lower(),
            Operation(self.operation).name.lower(),
            ResourceType(self.resource_type).name.lower(),
            self.resource_name,
            PatternType(self.pattern_type).name.lower(),
            self.host,
        )

    @classmethod
    def from_display_fields(cls, display_fields: Sequence[str]) -> AclBinding:
        """Parse an ACL from its fields in display form. Raise ValueError or KeyError if they are invalid."""
        principal, permission, operation, resource, name, pattern, host = display_fields
        rule = cls(
            ResourceType[resource.upper()],
            name,
            PatternType[pattern.upper()],
            principal,
            host,
            Operation[operation.upper()],
            Permission[permission.upper()],
        )
        if rule.pattern_type <= PatternType.MATCH or min(rule.resource_type, rule.operation, rule.permission_type) <= 1:
            raise ValueError("the values 'any', 'match' and 'unknown' are not allowed in an ACL")
        return rule


def _bits(*operations: Operation) -> int:
    return sum(1 << operation for operation in operations)


_O = Operation
SUPPORTED_OPERATIONS: Final[Mapping[int, int]] = {
    ResourceType.TOPIC: _bits(
        _O.READ, _O.WRITE, _O.CREATE, _O.DELETE, _O.ALTER, _O.DESCRIBE, _O.DESCRIBE_CONFIGS, _O.ALTER_CONFIGS
    ),
    ResourceType.GROUP: _bits(_O.READ, _O.DELETE, _O.DESCRIBE, _O.DESCRIBE_CONFIGS, _O.ALTER_CONFIGS),
    ResourceType.CLUSTER: _bits(
        _O.CREATE,
        _O.ALTER,
        _O.DESCRIBE,
        _O.CLUSTER_ACTION,
        _O.DESCRIBE_CONFIGS,
        _O.ALTER_CONFIGS,
        _O.IDEMPOTENT_WRITE,
    ),
    ResourceType.TRANSACTIONAL_ID: _bits(_O.WRITE, _O.DESCRIBE, _O.TWO_PHASE_COMMIT),
    ResourceType.DELEGATION_TOKEN: _bits(_O.DESCRIBE),
    ResourceType.USER: _bits(_O.CREATE_TOKENS, _O.DESCRIBE_TOKENS),
}
"""The bit mask of the operations that each resource type supports."""

_IMPLIES: Final[Mapping[int, int]] = {
    _O.READ: _O.DESCRIBE,
    _O.WRITE: _O.DESCRIBE,
    _O.DELETE: _O.DESCRIBE,
    _O.ALTER: _O.DESCRIBE,
    _O.ALTER_CONFIGS: _O.DESCRIBE_CONFIGS,
}
"""The operation that is implicitly allowed along with each operation, such as DESCRIBE with READ.

A DENY ACL does not deny the implied operation.
"""


def operation_masks(acl: Acl) -> tuple[int, int]:
    """Return two bit masks: the operations that an ACL allows, and the operations that it denies."""
    bits = -1 if acl.operation == Operation.ALL else 1 << acl.operation
    if acl.permission_type != Permission.ALLOW:
        return 0, bits
    implied = _IMPLIES.get(acl.operation)
    return bits if implied is None else bits | 1 << implied, 0


class AclFilter(NamedTuple):
    """A filter that selects ACLs. A resource name, principal or host that is set to `None` matches any value.

    With the MATCH pattern type, `resource_name` also selects the prefixed and wildcard ACLs that apply to that
    resource.
    """

    resource_type: int = ResourceType.ANY
    resource_name: str | None = None
    pattern_type: int = PatternType.ANY
    principal: str | None = None
    host: str | None = None
    operation: int = Operation.ANY
    permission_type: int = Permission.ANY

    def matches(self, acl: Acl) -> bool:
        """Return whether an ACL matches this filter."""
        return (
            self._matches_resource_name(acl)
            and self.principal in (None, acl.principal)
            and self.resource_type in (ResourceType.ANY, acl.resource_type)
            and self.host in (None, acl.host)
            and self.operation in (Operation.ANY, acl.operation)
            and self.permission_type in (Permission.ANY, acl.permission_type)
        )

    def _matches_resource_name(self, acl: Acl) -> bool:
        name, kind = self.resource_name, self.pattern_type
        if kind not in (PatternType.ANY, PatternType.MATCH, acl.pattern_type):
            return False
        if name is None or name == acl.resource_name:
            return True
        if kind != PatternType.MATCH:
            return False
        if acl.pattern_type == PatternType.PREFIXED:
            return name.startswith(acl.resource_name)
        return acl.resource_name == WILDCARD
