"""Pages that list, add and remove ACLs. Every change is previewed before it is applied."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.acls import (
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    WILDCARD,
    AclBinding,
    AclFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    create_acls,
    delete_acls,
    list_acls,
)
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Unavailable, load_if_available
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("ACLs", "/access/acls", menu="access", order=10)

FIELDS: Final = ("principal", "permission", "operation", "resource", "name", "pattern", "host")
"""The names of an ACL's fields, in the order in which `AclBinding.words` returns their values."""
PRODUCE: Final = "produce"
CONSUME: Final = "consume"
"""Shorthands for several ACLs, like the `--producer` and `--consumer` options of the CLI."""
_O, _R = Operation, ResourceType
_ROLES: Final[Mapping[str, tuple[tuple[ResourceType, Operation], ...]]] = {
    PRODUCE: ((_R.TOPIC, _O.WRITE), (_R.TOPIC, _O.DESCRIBE), (_R.TOPIC, _O.CREATE)),
    CONSUME: ((_R.TOPIC, _O.READ), (_R.TOPIC, _O.DESCRIBE), (_R.GROUP, _O.READ)),
}
_RESOURCE_OPTIONS: Final = {
    _R.TOPIC: "--topic",
    _R.GROUP: "--group",
    _R.TRANSACTIONAL_ID: "--transactional-id",
    _R.DELEGATION_TOKEN: "--delegation-token",
    _R.USER: "--user-principal",
}


def _columns(*, has_links: bool) -> tuple[Column[AclBinding], ...]:
    def remove_url(rule: AclBinding) -> str:
        return (
            url("access", "acls", "remove", **dict(zip(FIELDS, rule.display_fields, strict=True))) if has_links else ""
        )

    return (
        Column("principal", lambda rule: rule.principal, link=remove_url),
        Column(
            "permission",
            lambda rule: rule.display_fields[1],
            state=lambda rule: "bad" if rule.display_fields[1] == "deny" else "",
        ),
        Column("operation", lambda rule: rule.display_fields[2].replace("_", " ")),
        Column("resource type", lambda rule: rule.display_fields[3].replace("_", " ")),
        Column(
            "name",
            lambda rule: f"{rule.resource_name}…" if rule.display_fields[5] == "prefixed" else rule.resource_name,
        ),
        Column("host", lambda rule: "any" if rule.host == WILDCARD else rule.host),
    )


def _choices() -> Iterator[tuple[str, str]]:
    """Yield the value and label of each operation that the form offers."""
    yield PRODUCE, "produce to a topic"
    yield CONSUME, "consume from a topic as a member of a group"
    for kind in SUPPORTED_OPERATIONS:
        resource = _R(kind).name.lower()
        operations = [_O.ALL, *(operation for operation in _O if SUPPORTED_OPERATIONS[kind] >> operation & 1)]
        for operation in operations:
            yield (
                f"{resource}.{operation.name.lower()}",
                f"{resource.replace('_', ' ')}: {operation.name.lower().replace('_', ' ')}",
            )


@page.get("/access/acls")
async def acls(visit: Visit) -> Response:
    """Show all ACLs."""
    found = await load_if_available(visit, "acls", lambda: list_acls(visit.cluster, AclFilter()))
    reason, rules = (
        (found.reason, [])
        if isinstance(found, Unavailable)
        else ("", sorted(found, key=lambda rule: rule.display_fields))
    )
    table = Table(_columns(has_links=True), rules, visit.query, text=lambda rule: " ".join(rule.display_fields))
    return visit.render("acls.html", reason=reason, acls=table, command=command(visit, "acls"))


@page.get("/access/acls/new")
async def new(visit: Visit) -> Response:
    """Show the form for new ACLs."""
    return visit.render("new_acl.html", choices=list(_choices()))


@page.post("/access/acls/new", on=new, changes=False)
async def preview(visit: Visit) -> Response:
    """Preview the ACLs that the form would create."""
    form = visit.form
    user, name, group = (form[field].strip() for field in ("who", "name", "group"))
    principal = user if ":" in user else f"User:{user}"
    permission = Permission.DENY if form["permission"] == "deny" else Permission.ALLOW
    host = form["host"].strip() or WILDCARD
    pattern = PatternType.PREFIXED if form["pattern"] == "prefixed" else PatternType.LITERAL
    if not user:
        raise ValueError("Enter a principal, or * for all users.")
    if form["what"] not in dict(_choices()):
        raise ValueError(f"{form['what']!r} is not a valid operation")
    parts = _ROLES.get(form["what"])
    if parts is not None and permission is Permission.DENY:
        raise ValueError(
            "A deny ACL needs a single operation, but the selected option combines several. Select one operation. "
            "For example, to block the consumers of a topic, deny the read operation on that topic."
        )
    if parts is None:
        kind, _, single = form["what"].partition(".")
        parts = ((_R[kind.upper()], _O[single.upper()]),)
    rules = []
    for resource_type, operation in parts:
        resource_name = (
            CLUSTER_NAME
            if resource_type is _R.CLUSTER
            else group
            if resource_type is _R.GROUP and form["what"] == CONSUME
            else name
        )
        if not resource_name:
            raise ValueError(f"Enter the {resource_type.name.lower().replace('_', ' ')} name, or * for all.")
        pattern_type = PatternType.LITERAL if resource_type is _R.CLUSTER else pattern
        rules.append(AclBinding(resource_type, resource_name, pattern_type, principal, host, operation, permission))
    return visit.render(
        "acl_preview.html",
        acls=Table(_columns(has_links=False), rules, {}),
        previewed_json=json.dumps([rule.display_fields for rule in rules]),
        command=command(visit, "acls add", None, *_cli_options(form["what"], rules)),
    )


def _cli_options(operation: str, rules: list[AclBinding]) -> list[str]:
    """Return the command-line options with which `blumfeld acls` selects exactly these ACLs."""
    first = rules[0]
    permission = first.display_fields[1]
    options = [f"--{permission}-principal", first.principal, f"--{permission}-host", first.host]
    options += (
        [f"--{operation}r"] if operation in _ROLES else ["--operation", first.display_fields[2].replace("_", "-")]
    )
    for kind, name in dict.fromkeys((rule.resource_type, rule.resource_name) for rule in rules):
        options += ["--cluster"] if kind == _R.CLUSTER else [_RESOURCE_OPTIONS[_R(kind)], name]
    return [*options, "--resource-pattern-type", first.display_fields[5]]


@page.post("/access/acls/add", on=new)
async def add(visit: Visit) -> Response:
    """Create the previewed ACLs."""
    rules = _previewed_rules(visit)
    await create_acls(visit.cluster, rules)
    return visit.redirect(
        url("access", "acls", q=rules[0].principal), f"Added {_count(rules)} for {rules[0].principal}."
    )


@page.get("/access/acls/remove")
async def confirm_remove(visit: Visit) -> Response:
    """Ask for confirmation before removing the ACLs that match the query parameters."""
    wanted = {field: visit.query[field] for field in FIELDS if field in visit.query}
    found = await visit.cached("acls", lambda: list_acls(visit.cluster, AclFilter()))
    rules = [rule for rule in found if wanted.items() <= dict(zip(FIELDS, rule.display_fields, strict=True)).items()]
    if not rules:
        raise ValueError("no matching ACL exists; it may already have been removed")
    return visit.render(
        "remove_acl.html",
        acls=Table(_columns(has_links=False), rules, {}),
        previewed_json=json.dumps([rule.display_fields for rule in rules]),
        command=command(visit, "acls remove", None, *_cli_options("", rules)) if len(rules) == 1 else "",
        principal=rules[0].principal,
        others=sum(rule.principal == rules[0].principal for rule in found) - len(rules),
    )


@page.post("/access/acls/remove", on=confirm_remove)
async def remove(visit: Visit) -> Response:
    """Remove the previewed ACLs."""
    removed = await delete_acls(visit.cluster, [AclFilter(*rule) for rule in _previewed_rules(visit)])
    return visit.redirect("/access/acls", f"Removed {_count(removed)}.")


def _previewed_rules(visit: Visit) -> list[AclBinding]:
    try:
        rules = [AclBinding.from_display_fields(words) for words in json.loads(visit.form["acls"])]
    except (KeyError, TypeError, ValueError, AttributeError):
        rules = []
    if not rules:
        raise ValueError("the form contains no valid ACLs; preview the change again")
    return rules


def _count(rules: Iterable[AclBinding]) -> str:
    count = len(list(rules))
    return f"{count} ACL{'' if count == 1 else 's'}"
