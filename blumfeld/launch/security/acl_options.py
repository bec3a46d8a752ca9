"""The ACL options of `kafka-acls`, as used by `blumfeld acls` and `blumfeld up --acl`.

This module converts the options, including the `--producer` and `--consumer` shortcuts, into ACLs and ACL filters. A
principal without a type prefix is a `User`.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Iterator
from itertools import product
from typing import Any, Final, NamedTuple, TypeVar

import click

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

F = TypeVar("F", bound=Callable[..., Any])
_O = Operation
_R = ResourceType
_Resource = tuple[ResourceType, str]

_NAMED: Final = {
    "topic": _R.TOPIC,
    "group": _R.GROUP,
    "transactional_id": _R.TRANSACTIONAL_ID,
    "delegation_token": _R.DELEGATION_TOKEN,
    "user_principal": _R.USER,
}
"""The resource type of each option that selects resources by name."""

PRODUCER: Final = {
    _R.TOPIC: (_O.WRITE, _O.DESCRIBE, _O.CREATE),
    _R.TRANSACTIONAL_ID: (_O.WRITE, _O.DESCRIBE),
}
CONSUMER: Final = {_R.TOPIC: (_O.READ, _O.DESCRIBE), _R.GROUP: (_O.READ,)}


class _Operation(click.ParamType):  # type: ignore[type-arg]  # generic only to type checkers
    """The click type of an ACL operation, in any of the spellings `Read`, `describe-configs` or `ALTER_CONFIGS`."""

    name = "operation"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Operation:
        normalized = str(value).lower().replace("-", "").replace("_", "")
        for operation in Operation:
            if operation.name.lower().replace("_", "") == normalized and operation > Operation.ANY:
                return operation
        known = ", ".join(o.name.lower() for o in Operation if o > Operation.ANY)
        return self.fail(f"{value!r} is not a valid operation. Choose from {known}", param, ctx)


def _principal(text: str) -> str:
    return text if ":" in text else f"User:{text}"


def _repeatable(*names: str, metavar: str, text: str) -> Callable[[F], F]:
    return click.option(*names, multiple=True, metavar=metavar, help=text)


_OPTIONS: Final = (
    click.argument("principals", nargs=-1, metavar="[PRINCIPAL]…"),
    _repeatable(
        "--allow-principal",
        "--principal",
        metavar="User:NAME",
        text="Principal to allow; repeatable. This option is equivalent to the PRINCIPAL argument.",
    ),
    _repeatable(
        "--deny-principal", metavar="User:NAME", text="Principal to deny; repeatable. Deny takes precedence over allow."
    ),
    _repeatable(
        "--allow-host",
        "--host",
        metavar="ADDRESS",
        text="Client address from which access is allowed; repeatable.  [default: all hosts]",
    ),
    _repeatable(
        "--deny-host",
        metavar="ADDRESS",
        text=(
            "Client address from which the principals given by --deny-principal are denied access; repeatable.  "
            "[default: all hosts]"
        ),
    ),
    click.option(
        "--operation",
        "-o",
        "operations",
        multiple=True,
        type=_Operation(),
        help="Operation, such as read, write or describe; repeatable.  [default: all]",
    ),
    click.option(
        "--producer",
        is_flag=True,
        help="Select the operations that a producer needs on the resources given by --topic and --transactional-id.",
    ),
    click.option(
        "--consumer",
        is_flag=True,
        help="Select the operations that a consumer needs on the resources given by --topic and --group.",
    ),
    click.option(
        "--idempotent",
        is_flag=True,
        help=(
            "With --producer, also select the IdempotentWrite operation on the cluster. Idempotent producers need "
            "that operation on Kafka versions before 2.8."
        ),
    ),
    _repeatable("--topic", "-t", metavar="NAME", text="Topic name, or * for all topics; repeatable."),
    _repeatable("--group", "-g", metavar="NAME", text="Group ID, or * for all groups; repeatable."),
    _repeatable("--transactional-id", metavar="ID", text="Transactional ID, or * for all of them; repeatable."),
    _repeatable("--delegation-token", metavar="ID", text="Delegation token ID; repeatable."),
    _repeatable(
        "--user-principal",
        metavar="User:NAME",
        text="Select a User resource, to control access to that user's delegation tokens; repeatable.",
    ),
    click.option("--cluster", "on_cluster", is_flag=True, help="Select the cluster resource."),
    click.option(
        "--resource-pattern-type",
        "pattern",
        type=click.Choice(["literal", "prefixed", "match", "any"], case_sensitive=False),
        help=(
            "How resource names are matched. When you list or remove ACLs, `match` selects every ACL that applies "
            "to the given name.  [default: literal when adding ACLs, otherwise any]"
        ),
    ),
    click.option(
        "--prefixed", "pattern", flag_value="prefixed", help="Shorthand for --resource-pattern-type prefixed."
    ),
)


def acl_options(function: F) -> F:
    """Add the ACL options to a command. `AclSelection.of` parses their values."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


class AclSelection(NamedTuple):
    """The principals, hosts, operations and resources selected by the ACL options."""

    allowed: tuple[str, ...]
    denied: tuple[str, ...]
    hosts: dict[Permission, tuple[str, ...]]
    operations: tuple[Operation, ...]
    roles: tuple[dict[ResourceType, tuple[Operation, ...]], ...]
    resources: tuple[_Resource, ...]
    pattern: str | None

    @classmethod
    def of(cls, values: dict[str, Any]) -> AclSelection:
        """Pop the ACL options from a command's values and parse them. Raises UsageError if they conflict."""
        take = values.pop
        allowed = (*take("principals"), *take("allow_principal"))
        denied = take("deny_principal")
        hosts = {Permission.ALLOW: take("allow_host"), Permission.DENY: take("deny_host")}
        operations, idempotent = take("operations"), take("idempotent")
        roles = [role for name, role in (("producer", PRODUCER), ("consumer", CONSUMER)) if take(name)]
        named = {name: take(name) for name in _NAMED}
        resources = [(_NAMED[name], resource_name) for name, names in named.items() for resource_name in names]
        if take("on_cluster"):
            resources.append((_R.CLUSTER, CLUSTER_NAME))
        if roles and (operations or denied):
            raise click.UsageError("--producer and --consumer cannot be combined with --operation or --deny-principal")
        if CONSUMER in roles and not (named["topic"] and named["group"]):
            raise click.UsageError("--consumer needs a --topic and a --group")
        if PRODUCER in roles and not named["topic"]:
            raise click.UsageError("--producer needs a --topic")
        if idempotent:
            if PRODUCER not in roles:
                raise click.UsageError("--idempotent requires --producer")
            roles.append({_R.CLUSTER: (_O.IDEMPOTENT_WRITE,)})
            resources.append((_R.CLUSTER, CLUSTER_NAME))
        return cls(
            tuple(map(_principal, allowed)),
            tuple(map(_principal, denied)),
            hosts,
            operations,
            tuple(roles),
            tuple(resources),
            take("pattern"),
        )

    def rules(self) -> list[AclBinding]:
        """Return the ACLs to create. Raises UsageError if a principal or a resource is missing."""
        if self.pattern in ("match", "any"):
            raise click.UsageError(
                f"--resource-pattern-type {self.pattern} can only be used to list or remove ACLs, not to add them"
            )
        if not self.allowed and not self.denied:
            raise click.UsageError("Missing principal: give a PRINCIPAL or --deny-principal")
        if not self.resources:
            raise click.UsageError("Missing resource: give --topic, --group, --cluster or --transactional-id")
        pattern = PatternType.PREFIXED if self.pattern == "prefixed" else PatternType.LITERAL
        rules: dict[AclBinding, None] = {}
        for (kind, name), (permission, principal, host) in product(self.resources, self._entries()):
            pattern_type = PatternType.LITERAL if kind is _R.CLUSTER else pattern
            for operation in self._operations_on(kind):
                rules[AclBinding(kind, name, pattern_type, principal, host, operation, permission)] = None
        return list(rules)

    def _entries(self) -> Iterator[tuple[Permission, str, str]]:
        for permission, principals in ((Permission.ALLOW, self.allowed), (Permission.DENY, self.denied)):
            for principal, host in product(principals, self.hosts[permission] or (WILDCARD,)):
                yield permission, principal, host

    def _operations_on(self, kind: ResourceType) -> Iterable[Operation]:
        if self.roles:
            return dict.fromkeys(operation for role in self.roles for operation in role.get(kind, ()))
        operations = self.operations or (_O.ALL,)
        for operation in operations:
            if operation is not _O.ALL and not SUPPORTED_OPERATIONS[kind] >> operation & 1:
                valid = ", ".join(o.name.lower() for o in Operation if SUPPORTED_OPERATIONS[kind] >> o & 1)
                resource_label = kind.name.lower().replace("_", " ")
                raise click.UsageError(
                    f"{operation.name.lower()} is not a valid operation on a {resource_label}. Choose from {valid}"
                )
        return operations

    def filters(self) -> list[AclFilter]:
        """Return the filters that match the selected ACLs. An option that was not given matches any value."""
        if self.roles:
            return [
                AclFilter(
                    r.resource_type,
                    r.resource_name,
                    r.pattern_type,
                    r.principal,
                    r.host,
                    r.operation,
                    r.permission_type,
                )
                for r in self.rules()
            ]
        pattern = PatternType[(self.pattern or "any").upper()]
        entries: list[tuple[int, str | None, str | None]] = [
            (permission, principal, host)
            for permission, principals in ((Permission.ALLOW, self.allowed), (Permission.DENY, self.denied))
            if principals or self.hosts[permission]
            for principal, host in product(principals or (None,), self.hosts[permission] or (None,))
        ]
        if not self.denied and not self.hosts[Permission.ALLOW]:
            entries = [(Permission.ANY, principal, None) for principal in self.allowed]
        resources: tuple[tuple[int, str | None], ...] = self.resources or ((_R.ANY, None),)
        return [
            AclFilter(kind, name, pattern, principal, host, operation, permission)
            for (kind, name), (permission, principal, host), operation in product(
                resources, entries or [(Permission.ANY, None, None)], self.operations or (_O.ANY,)
            )
        ]


@click.command(add_help_option=False)
@acl_options
def _rule_parser(**_: Any) -> None:
    """A placeholder click command whose options are used to parse `--acl` rules."""


def parse_rules(text: str) -> list[AclBinding]:
    """Parse a rule in the syntax of `blumfeld acls add`, such as `alice --producer --topic orders`, into ACLs."""
    try:
        context = _rule_parser.make_context("--acl", shlex.split(text))
        return AclSelection.of(context.params).rules()
    except (click.UsageError, ValueError) as error:
        message = error.format_message() if isinstance(error, click.UsageError) else str(error)
        raise click.BadParameter(f"{text!r}: {message}") from error


def format_rule(rule: AclBinding) -> str:
    """Format one ACL in the syntax of `blumfeld acls add`."""
    permission_name = Permission(rule.permission_type).name.lower()
    arguments = [
        f"--{permission_name}-principal",
        rule.principal,
        "--operation",
        Operation(rule.operation).name.lower(),
    ]
    if rule.host != WILDCARD:
        arguments += [f"--{permission_name}-host", rule.host]
    if rule.resource_type == _R.CLUSTER:
        return shlex.join([*arguments, "--cluster"])
    option = next(option for option, kind in _NAMED.items() if kind == rule.resource_type)
    arguments += [f"--{option.replace('_', '-')}", rule.resource_name]
    return shlex.join([*arguments, "--prefixed"] if rule.pattern_type == PatternType.PREFIXED else arguments)
