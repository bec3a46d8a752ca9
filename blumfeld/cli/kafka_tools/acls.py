"""`kafka-acls`: `--add`, `--remove` and `--list`."""

from __future__ import annotations

import sys
from argparse import ArgumentTypeError, Namespace
from collections.abc import Iterable, Sequence
from dataclasses import replace

from blumfeld.cli.common.exits import interruptible
from blumfeld.cli.kafka_tools.common import ToolParser, run_with_client
from blumfeld.client.admin.acl_selection import ROLES
from blumfeld.client.admin.acls import (
    AclBinding,
    AclFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    create_acls,
    delete_acls,
    describe_remaining_grants,
    list_acls,
)
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.printable import warn
from blumfeld.launch.security.acl_options import read_selection

_RESOURCES = ("topic", "group", "transactional-id", "delegation-token", "user-principal")
_PRINCIPALS = ("allow-principal", "deny-principal", "allow-host", "deny-host")


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-acls` tool and return its exit code."""
    parser = ToolParser("kafka-acls")
    parser.add_bootstrap()
    parser.add_actions("add", "remove", "list")
    for name in (*_RESOURCES, *_PRINCIPALS, "principal"):
        parser.add_argument(f"--{name}", action="append", default=[], type=str.strip)
    for name in (*ROLES, "force"):
        parser.add_argument(f"--{name}", action="store_true")
    parser.add_argument(
        "--cluster",
        nargs="?",
        const="",
        metavar="kafka-cluster",
        help="Select the cluster resource. Any name given is ignored.",
    )
    parser.add_argument("--operation", action="append", default=[], type=_operation)
    patterns = ("literal", "prefixed", "match", "any")
    parser.add_argument(
        "--resource-pattern-type", dest="patterns", action="append", default=[], type=str.lower, choices=patterns
    )
    options = parser.parse(arguments)
    parser.allow_only_with(options, ["add", "remove"], *_PRINCIPALS, *ROLES, "operation")
    parser.allow_only_with(options, ["list"], "principal")
    if "" in options.principal:
        warn("--principal is empty, so the ACLs of all principals are listed.")
    try:
        selection = read_selection(
            vars(options)
            | {
                "principals": (),
                "principal": (),
                "operations": options.operation,
                "on_cluster": options.cluster is not None,
                "prefixed": False,
            }
        )
        if options.action != "list" and not selection.resources:
            parser.error(f"--{options.action} requires a resource, such as --topic, --group or --cluster")
        # Without a principal, this tool removes all of a resource's ACLs, so no other option could narrow that.
        is_narrowed = selection.operations or selection.roles or selection.allow_hosts or selection.deny_hosts
        if not selection.has_principal and (options.action == "add" or is_narrowed):
            parser.error("--allow-principal or --deny-principal is required")
        rules = []
        if selection.has_principal:
            rules = (selection if options.action == "add" else replace(selection, pattern=None)).rules()
    except ValueError as error:
        parser.error(str(error))
    for warning in selection.warnings():
        warn(warning)
    resources = [
        AclFilter(kind, name, selection.pattern_of(kind, PatternType.LITERAL))
        for kind, name in dict.fromkeys(selection.resources)
    ]

    async def work(cluster: ClusterClient) -> None:
        await cluster.retry(lambda: cluster.metadata([]))
        if options.action == "add":
            await _add(cluster, rules)
        elif options.action == "remove":
            await _remove(cluster, resources, rules, options)
        else:
            await _list(cluster, resources, options.principal)

    return run_with_client(options, work)


def _operation(text: str) -> Operation:
    operations = {candidate.name.replace("_", ""): candidate for candidate in Operation if candidate > Operation.ANY}
    operation = operations.get(text.strip().upper().replace("_", ""))
    if operation is None:
        raise ArgumentTypeError(f"{text} is not one of {', '.join(operations)}")
    return operation


def _pattern_text(resource: AclBinding | AclFilter) -> str:
    return (
        f"ResourcePattern(resourceType={ResourceType(resource.resource_type).name}, name={resource.resource_name},"
        f" patternType={PatternType(resource.pattern_type).name})"
    )


def _entry_text(rule: AclBinding) -> str:
    return (
        f"(principal={rule.principal}, host={rule.host}, operation={Operation(rule.operation).name},"
        f" permissionType={Permission(rule.permission_type).name})"
    )


def _entry_lines(rules: Iterable[AclBinding]) -> str:
    return "".join(f"\t{_entry_text(rule)}\n" for rule in rules)


def _by_resource(rules: Iterable[AclBinding]) -> dict[str, list[AclBinding]]:
    grouped: dict[str, list[AclBinding]] = {}
    for rule in sorted(set(rules)):
        grouped.setdefault(_pattern_text(rule), []).append(rule)
    return grouped


async def _add(cluster: ClusterClient, rules: Sequence[AclBinding]) -> None:
    new = []
    for resource, group in _by_resource(rules).items():
        first = group[0]
        existing = await list_acls(cluster, AclFilter(first.resource_type, first.resource_name, first.pattern_type))
        for rule in group:
            if rule in existing:
                print(f"Acl (pattern={resource}, entry={_entry_text(rule)}) already exists.")
            else:
                new.append(rule)
    for resource, group in _by_resource(new).items():
        print(f"Adding ACLs for resource `{resource}`: \n {_entry_lines(group)}")
    if new:
        await create_acls(cluster, new)


async def _remove(
    cluster: ClusterClient, resources: Sequence[AclFilter], rules: Sequence[AclBinding], options: Namespace
) -> None:
    """Delete the given ACLs from each resource, or all of the resource's ACLs if `rules` is empty.

    Ask for confirmation first, unless `--force` was given.
    """
    confirmed: list[AclFilter] = []
    removed: list[AclBinding] = []
    for resource in resources:
        entries = [rule for rule in rules if rule[:2] == resource[:2]]
        if rules and not entries:
            continue
        if entries:
            prompt = f"remove ACLs: \n {_entry_lines(entries)} from resource filter `{_pattern_text(resource)}`"
        else:
            prompt = f"delete all ACLs for resource filter `{_pattern_text(resource)}`"
        if options.force or _confirm(f"Are you sure you want to {prompt}? (y/n)"):
            filters = [AclFilter(*rule)._replace(pattern_type=resource.pattern_type) for rule in entries]
            confirmed += filters or [resource]
            removed += (found := await delete_acls(cluster, filters or [resource]))
            if not found:
                print(f"No matching ACLs found for `{_pattern_text(resource)}`.", file=sys.stderr)
    if remaining := await describe_remaining_grants(cluster, confirmed, removed):
        warn(remaining)


def _confirm(prompt: str) -> bool:
    with interruptible():
        print(prompt, flush=True)
        reply = sys.stdin.readline()
    if not reply:
        raise ValueError(
            "these ACLs were not removed, because standard input ended before the confirmation. Use --force in scripts."
        )
    return reply.strip().lower() == "y"


async def _list(cluster: ClusterClient, resources: Sequence[AclFilter], principals: Sequence[str]) -> None:
    rules = [rule for resource in resources or [AclFilter()] for rule in await list_acls(cluster, resource)]
    for principal in principals or [""]:
        if principal:
            print(f"ACLs for principal `{principal}`")
        for resource, group in _by_resource(rule for rule in rules if principal in ("", rule.principal)).items():
            print(f"Current ACLs for resource `{resource}`:\n{_entry_lines(group)}")
