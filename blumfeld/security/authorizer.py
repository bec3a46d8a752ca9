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
    EVERYBODY,
    SUPPORTED,
    WILDCARD,
    Acl,
    Operation,
    PatternType,
    ResourceType,
    reach,
)
from blumfeld.security.principal import Principal, address

MOST_KEPT: Final = 10_000
"""The maximum number of cached decisions, and of cached (principal, host) pairs."""
LONGEST_KEPT: Final = 249
"""The longest resource name whose decisions are cached, so that clients cannot fill memory with long names."""
NOT_NAMED: Final = "hardcode"
"""A placeholder for a resource that no ACL names. Apache Kafka uses the same name."""

Reach = tuple[int, int]
"""The bit masks of allowed and denied operations."""
_NOTHING: Final = (0, 0)


class _OfOneType:
    """An index of the ACLs for one resource type."""

    __slots__ = ("_lengths", "literal", "prefixed", "wildcard")

    def __init__(self) -> None:
        self.literal: dict[str, Reach] = {}
        self.prefixed: dict[str, Reach] = {}
        self.wildcard: Reach = _NOTHING
        self._lengths: tuple[int, ...] = ()

    def add(self, acl: Acl) -> None:
        allowed, denied = reach(acl)
        table = self.prefixed if acl.pattern_type == PatternType.PREFIXED else self.literal
        before = table.get(acl.resource_name, _NOTHING)
        table[acl.resource_name] = (before[0] | allowed, before[1] | denied)

    def finish(self) -> None:
        self.wildcard = self.literal.pop(WILDCARD, _NOTHING)
        self._lengths = tuple(sorted(set(map(len, self.prefixed))))

    def concerning(self, name: str) -> Reach:
        """Return the combined allow and deny masks of all ACLs that apply to a resource."""
        allowed, denied = self.wildcard
        literal = self.literal.get(name)
        if literal is not None:
            allowed, denied = allowed | literal[0], denied | literal[1]
        for found in self._by_prefix(name):
            allowed, denied = allowed | found[0], denied | found[1]
        return allowed, denied

    def _by_prefix(self, name: str) -> Iterator[Reach]:
        for length in self._lengths:
            if length > len(name):
                return
            found = self.prefixed.get(name[:length])
            if found is not None:
                yield found

    def allow_somewhere(self, bit: int) -> bool:
        """Return whether the ACL patterns allow the operation on at least one resource name."""
        if self.wildcard[1] & bit:
            return False
        if self.wildcard[0] & bit:
            return True
        for table in (self.literal, self.prefixed):
            for name, (allowed, denied) in table.items():
                if allowed & bit and not denied & bit and not any(found[1] & bit for found in self._by_prefix(name)):
                    return True
        return False

    def is_denied_nowhere(self, bit: int) -> bool:
        return not any(denied & bit for table in (self.literal, self.prefixed) for _, denied in table.values())


class Rules:
    """An index of ACLs with a decision cache, shared by all clients to which the same ACLs apply.

    Args:
        acls: The ACLs that apply to those clients.
        all_acls: An index of every ACL in the cluster, if resources without ACLs are open to everyone.
    """

    __slots__ = ("_all", "_by_type", "_known")

    def __init__(self, acls: Iterable[Acl], all_acls: Rules | None = None) -> None:
        self._by_type: dict[int, _OfOneType] = {}
        for acl in acls:
            self._by_type.setdefault(acl.resource_type, _OfOneType()).add(acl)
        for table in self._by_type.values():
            table.finish()
        self._all = all_acls
        self._known: dict[tuple[int, str], int] = {}

    def operations(self, resource_type: int, name: str) -> int:
        """Return the bit mask of the operations allowed on a resource."""
        known = self._known.get((resource_type, name))
        if known is None:
            known = self._decide(resource_type, name)
            if len(name) > LONGEST_KEPT:
                return known
            if len(self._known) >= MOST_KEPT:
                self._known.clear()
            self._known[resource_type, name] = known
        return known

    def _decide(self, resource_type: int, name: str) -> int:
        if self._all is not None and self._all.say_nothing_about(resource_type, name):
            return SUPPORTED[resource_type]
        table = self._by_type.get(resource_type)
        if table is None:
            return 0
        allowed, denied = table.concerning(name)
        return allowed & ~denied & SUPPORTED[resource_type]

    def say_nothing_about(self, resource_type: int, name: str) -> bool:
        """Return whether no ACL in this index applies to a resource."""
        table = self._by_type.get(resource_type)
        return table is None or table.concerning(name) == _NOTHING

    def allow(self, operation: int, resource_type: int, name: str) -> bool:
        """Return whether an operation is allowed on a resource."""
        return bool(self.operations(resource_type, name) >> operation & 1)

    def allow_somewhere(self, operation: int, resource_type: int) -> bool:
        """Return whether an operation is allowed on at least one resource of a type."""
        if self.allow(operation, resource_type, NOT_NAMED):
            return True
        table = self._by_type.get(resource_type)
        return table is not None and table.allow_somewhere(1 << operation)

    def allow_everywhere(self, operation: int, resource_type: int) -> bool:
        """Return True only if an operation is certain to be allowed on every resource of a type."""
        if self._all is not None and resource_type not in self._all._by_type:
            return True
        table = self._by_type.get(resource_type)
        bit = 1 << operation
        return table is not None and bool(table.wildcard[0] & ~table.wildcard[1] & bit) and table.is_denied_nowhere(bit)


class Access:
    """The permissions of one principal connecting from one host."""

    __slots__ = ("_host", "_principal", "_tell", "rules")

    def __init__(self, rules: Rules, principal: Principal, host: str, tell: Callable[[str], None]) -> None:
        self.rules = rules
        """The ACL index, for checks that must not log denials, such as filtering a list."""
        self._principal = principal
        self._host = host
        self._tell = tell

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Return whether an operation is allowed on a resource, and log a denial."""
        if self.rules.allow(operation, resource_type, name):
            return True
        what = resource_type.name.lower().replace("_", " ")
        self._tell(f"Principal {self._principal} is denied {operation.name} on {what} {name!r} from host {self._host}")
        return False

    def may_cluster(self, operation: Operation) -> bool:
        """Return whether an operation is allowed on the cluster, and log a denial."""
        return self.may(operation, ResourceType.CLUSTER, CLUSTER_NAME)

    # Checks used by request handlers.

    def may_read(self, topic: str) -> bool:
        """Return whether the principal may read a topic, and log a denial."""
        return self.may(Operation.READ, ResourceType.TOPIC, topic)

    def may_describe(self, topic: str) -> bool:
        """Return whether the principal may describe a topic that it named in a request, and log a denial."""
        return self.may(Operation.DESCRIBE, ResourceType.TOPIC, topic)

    def sees_topic(self, name: str) -> bool:
        """Return whether the principal may describe a topic, without logging a denial."""
        return self.rules.allow(Operation.DESCRIBE, ResourceType.TOPIC, name)

    @property
    def sees_all_topics(self) -> bool:
        """True if the principal may describe every topic."""
        return self.rules.allow_everywhere(Operation.DESCRIBE, ResourceType.TOPIC)

    def may_create_topic(self, name: str) -> bool:
        """Return whether the principal may both create and describe a topic."""
        return self.sees_topic(name) and (
            self.rules.allow(Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME)
            or self.rules.allow(Operation.CREATE, ResourceType.TOPIC, name)
        )

    # The authorized operations fields of responses.

    def on_topic(self, name: str) -> int:
        return self.rules.operations(ResourceType.TOPIC, name)

    def on_group(self, group_id: str) -> int:
        return self.rules.operations(ResourceType.GROUP, group_id)

    def on_cluster(self) -> int:
        """Return the operations allowed on the cluster, or 0 if the principal may not describe it."""
        operations = self.rules.operations(ResourceType.CLUSTER, CLUSTER_NAME)
        return operations if operations >> Operation.DESCRIBE & 1 else 0


class Authorizer:
    """An authorizer that decides from the cluster's ACLs.

    Args:
        super_users: The principals, as strings, that are allowed every operation.
        allow_if_no_acl: Whether resources without any ACL are open to everyone.
        log_denial: A callback that receives one message per denied operation.
    """

    def __init__(self, super_users: Iterable[str], *, everybody: bool, tell: Callable[[str], None]) -> None:
        self._super_users = frozenset(super_users)
        self._everybody = everybody
        self._tell = tell
        self._acls: Mapping[bytes, Acl] = {}
        self._by_principal: dict[str, dict[bytes, Acl]] = {}
        self._accesses: dict[tuple[Principal, str], Access | None] = {}
        self._rules: dict[tuple[str, str], Rules] = {}
        self._all: Rules | None = None

    def follow(self, acls: Mapping[bytes, Acl]) -> None:
        """Replace the ACLs, which are keyed by ID. The ACL behind a given ID must never change."""
        if acls is self._acls:
            return
        for gone in self._acls.keys() - acls.keys():
            of_one = self._by_principal[self._acls[gone].principal]
            del of_one[gone]
            if not of_one:
                del self._by_principal[self._acls[gone].principal]
        for new in acls.keys() - self._acls.keys():
            self._by_principal.setdefault(acls[new].principal, {})[new] = acls[new]
        self._acls = acls
        self._accesses, self._rules, self._all = {}, {}, None

    def access_of(self, principal: Principal, host: str) -> Access | None:
        """Return the current permissions of a principal on a host, or None for a super user."""
        try:
            return self._accesses[principal, host]
        except KeyError:
            if len(self._accesses) >= MOST_KEPT:
                self._accesses = {}
            access = self._accesses[principal, host] = self._access_of(principal, host)
            return access

    def _access_of(self, principal: Principal, host: str) -> Access | None:
        name = str(principal)
        if name in self._super_users:
            return None
        here = _canonical(host)
        acls = [*self._by_principal.get(name, {}).values(), *self._by_principal.get(EVERYBODY, {}).values()]
        key = (
            name if name in self._by_principal else EVERYBODY,
            here if any(_canonical(acl.host) == here for acl in acls) else WILDCARD,
        )
        rules = self._rules.get(key)
        if rules is None:
            concerning = (acl for acl in acls if acl.host == WILDCARD or _canonical(acl.host) == here)
            rules = self._rules[key] = Rules(concerning, self._every_acl() if self._everybody else None)
        return Access(rules, principal, host, self._tell)

    def _every_acl(self) -> Rules:
        if self._all is None:
            self._all = Rules(self._acls.values())
        return self._all


def _canonical(host: str) -> str:
    return (address(host) or host) if ":" in host else host
