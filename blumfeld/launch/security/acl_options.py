"""The ACL options of `kafka-acls`, as used by `blumfeld acls`, `blumfeld up --acl` and seed files."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeVar

import click

from blumfeld.client.admin.acl_selection import CLUSTER, RESOURCE_OPTIONS, ROLES, AclSelection
from blumfeld.env.printable import warn
from blumfeld.security.acls import WILDCARD, AclBinding, Operation, PatternType, Permission, ResourceType

F = TypeVar("F", bound=Callable[..., Any])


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


def _repeatable(*names: str, metavar: str, text: str) -> Callable[[F], F]:
    return click.option(*names, multiple=True, metavar=metavar, help=text)


_OPTIONS: Final = (
    click.argument("principals", nargs=-1, metavar="[PRINCIPAL]…"),
    _repeatable("--principal", metavar="User:NAME", text="The same as the PRINCIPAL argument; repeatable."),
    _repeatable(
        "--allow-principal",
        metavar="User:NAME",
        text="Principal to allow; repeatable. Unlike PRINCIPAL, it does not list or remove deny ACLs.",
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
        "patterns",
        multiple=True,
        type=click.Choice(["literal", "prefixed", "match", "any"], case_sensitive=False),
        help=(
            "How resource names are matched. When you list or remove ACLs, `match` selects every ACL that applies "
            "to the given name.  [default: literal when adding ACLs, otherwise any]"
        ),
    ),
    click.option("--prefixed", is_flag=True, help="Shorthand for --resource-pattern-type prefixed."),
)


def acl_options(function: F) -> F:
    """Add the ACL options to a command. `read_selection` parses their values."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def read_selection(values: Mapping[str, Any]) -> AclSelection:
    """Convert the values of the ACL options to a selection. Raises ValueError if they conflict."""
    patterns = {*values["patterns"], *(["prefixed"] if values["prefixed"] else [])}
    if len(patterns) > 1:
        raise ValueError(f"The pattern types {' and '.join(sorted(patterns))} cannot be combined. Give one of them")
    resources: list[tuple[ResourceType, str]] = [
        (kind, name)
        for kind, option in RESOURCE_OPTIONS.items()
        if kind is not ResourceType.CLUSTER
        for name in values[option.removeprefix("--").replace("-", "_")]
    ]
    if values["on_cluster"] or values["idempotent"]:
        resources.append(CLUSTER)
    return AclSelection(
        principals=(*values["principals"], *values["principal"]),
        allowed=values["allow_principal"],
        denied=values["deny_principal"],
        allow_hosts=values["allow_host"],
        deny_hosts=values["deny_host"],
        operations=values["operations"],
        roles=[role for role in ROLES if values[role]],
        resources=resources,
        pattern=PatternType[patterns.pop().upper()] if patterns else None,
    )


@click.command(add_help_option=False)
@acl_options
def _rule_parser(**_: Any) -> None:
    """A placeholder click command whose options are used to parse `--acl` rules."""


def parse_rules(text: str) -> list[AclBinding]:
    """Parse a rule in the syntax of `blumfeld acls add`, such as `alice --producer --topic orders`, into ACLs.

    Print a warning for each part of the rule that has no effect.
    """
    try:
        context = _rule_parser.make_context("--acl", shlex.split(text))
        selection = read_selection(context.params)
        rules = _stored_rule(text, context.params) or selection.rules()
    except (click.UsageError, ValueError) as error:
        message = error.format_message() if isinstance(error, click.UsageError) else str(error)
        raise click.BadParameter(f"{text!r}: {message}") from error
    for warning in selection.warnings():
        warn(f"ACL rule {text!r}: {warning}")
    return rules


def _stored_rule(text: str, values: Mapping[str, Any]) -> list[AclBinding]:
    """Return the ACL for which `format_rule` gives `text`, if there is one.

    A broker also stores operations that `kafka-acls` refuses, such as Write on a group, and a clone must keep them.
    """
    with suppress(ValueError):
        (operation,) = values["operations"]
        (rule,) = read_selection({**values, "operations": (Operation.ALL,)}).rules()
        if format_rule(stored := rule._replace(operation=operation)) == text:
            return [stored]
    return []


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
    if rule.resource_type == ResourceType.CLUSTER:
        return shlex.join([*arguments, "--cluster"])
    arguments += [RESOURCE_OPTIONS[ResourceType(rule.resource_type)], rule.resource_name]
    return shlex.join([*arguments, "--prefixed"] if rule.pattern_type == PatternType.PREFIXED else arguments)
