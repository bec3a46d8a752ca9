"""Pages that list, add and remove ACLs. Every change is previewed before it is applied."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.acls import (
    CLUSTER_NAME,
    SUPPORTED,
    WILDCARD,
    Filter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    Rule,
    create_acls,
    delete_acls,
    list_acls,
)
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Told, told
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("ACLs", "/access/acls", menu="access", order=10)

FIELDS: Final = ("principal", "permission", "operation", "resource", "name", "pattern", "host")
"""The names of the elements of `Rule.words`."""
PRODUCE: Final = "produce"
CONSUME: Final = "consume"
"""Shorthands for several ACLs, like the `--producer` and `--consumer` options of the CLI."""
_O, _R = Operation, ResourceType
_ROLES: Final[Mapping[str, tuple[tuple[ResourceType, Operation], ...]]] = {
    PRODUCE: ((_R.TOPIC, _O.WRITE), (_R.TOPIC, _O.DESCRIBE), (_R.TOPIC, _O.CREATE)),
    CONSUME: ((_R.TOPIC, _O.READ), (_R.TOPIC, _O.DESCRIBE), (_R.GROUP, _O.READ)),
}
_NAMED: Final = {
    _R.TOPIC: "--topic",
    _R.GROUP: "--group",
    _R.TRANSACTIONAL_ID: "--transactional-id",
    _R.DELEGATION_TOKEN: "--delegation-token",
    _R.USER: "--user-principal",
}


def _columns(*, has_links: bool) -> tuple[Column[Rule], ...]:
    def home(rule: Rule) -> str:
        return url("access", "acls", "remove", **dict(zip(FIELDS, rule.words, strict=True))) if has_links else ""

    return (
        Column("principal", lambda rule: rule.principal, link=home),
        Column("permission", lambda rule: rule.words[1], state=lambda rule: "bad" if rule.words[1] == "deny" else ""),
        Column("operation", lambda rule: rule.words[2].replace("_", " ")),
        Column("resource type", lambda rule: rule.words[3].replace("_", " ")),
        Column("name", lambda rule: f"{rule.resource_name}…" if rule.words[5] == "prefixed" else rule.resource_name),
        Column("host", lambda rule: "any" if rule.host == WILDCARD else rule.host),
    )


def _choices() -> Iterator[tuple[str, str]]:
    """Yield the value and label of each operation that the form offers."""
    yield PRODUCE, "produce to a topic"
    yield CONSUME, "consume from a topic with a group"
    for kind in SUPPORTED:
        what = _R(kind).name.lower()
        operations = [_O.ALL, *(operation for operation in _O if SUPPORTED[kind] >> operation & 1)]
        for operation in operations:
            yield (
                f"{what}.{operation.name.lower()}",
                f"{what.replace('_', ' ')}: {operation.name.lower().replace('_', ' ')}",
            )


@page.get("/access/acls")
async def acls(visit: Visit) -> Response:
    """Show all ACLs."""
    found = await told(visit, "acls", lambda: list_acls(visit.cluster, Filter()))
    reason, rules = (found.reason, []) if isinstance(found, Told) else ("", sorted(found, key=lambda rule: rule.words))
    table = Table(_columns(has_links=True), rules, visit.query, text=lambda rule: " ".join(rule.words))
    return visit.render("acls.html", reason=reason, acls=table, command=command(visit, "acls"))


@page.get("/access/acls/new")
async def new(visit: Visit) -> Response:
    """Show the form for new ACLs."""
    return visit.render("new_acl.html", choices=list(_choices()))


@page.post("/access/acls/new", on=new, changes=False)
async def show(visit: Visit) -> Response:
    """Preview the ACLs that the form would create."""
    form = visit.form
    who, name, group = (form[field].strip() for field in ("who", "name", "group"))
    principal = who if ":" in who else f"User:{who}"
    permission = Permission.DENY if form["permission"] == "deny" else Permission.ALLOW
    host = form["host"].strip() or WILDCARD
    pattern = PatternType.PREFIXED if form["pattern"] == "prefixed" else PatternType.LITERAL
    if not who:
        raise ValueError("Enter a principal, or * for all users.")
    if form["what"] not in dict(_choices()):
        raise ValueError(f"{form['what']!r} is not a valid operation")
    parts = _ROLES.get(form["what"])
    if parts is not None and permission is Permission.DENY:
        raise ValueError(
            "A deny ACL needs a single operation. For example, deny read on a topic to block its consumers."
        )
    if parts is None:
        kind, _, single = form["what"].partition(".")
        parts = ((_R[kind.upper()], _O[single.upper()]),)
    rules = []
    for on, operation in parts:
        of = CLUSTER_NAME if on is _R.CLUSTER else group if on is _R.GROUP and form["what"] == CONSUME else name
        if not of:
            raise ValueError(f"Enter the {on.name.lower().replace('_', ' ')} name, or * for all.")
        kept = PatternType.LITERAL if on is _R.CLUSTER else pattern
        rules.append(Rule(on, of, kept, principal, host, operation, permission))
    return visit.render(
        "acl_preview.html",
        acls=Table(_columns(has_links=False), rules, {}),
        previewed_json=json.dumps([rule.words for rule in rules]),
        command=command(visit, "acls", "add", *_words(form["what"], rules)),
    )


def _words(what: str, rules: list[Rule]) -> list[str]:
    """Return the options of `blumfeld acls` that select exactly these rules."""
    first = rules[0]
    who = first.words[1]
    words = [f"--{who}-principal", first.principal, f"--{who}-host", first.host]
    words += [f"--{what}r"] if what in _ROLES else ["--operation", first.words[2].replace("_", "-")]
    for kind, name in dict.fromkeys((rule.resource_type, rule.resource_name) for rule in rules):
        words += ["--cluster"] if kind == _R.CLUSTER else [_NAMED[_R(kind)], name]
    return [*words, "--resource-pattern-type", first.words[5]]


@page.post("/access/acls/add", on=new)
async def add(visit: Visit) -> Response:
    """Create the previewed ACLs."""
    rules = _shown(visit)
    await create_acls(visit.cluster, rules)
    return visit.redirect(
        url("access", "acls", q=rules[0].principal), f"Added {_count(rules)} for {rules[0].principal}."
    )


@page.get("/access/acls/remove")
async def farewell(visit: Visit) -> Response:
    """Ask for confirmation before removing the ACLs that match the query parameters."""
    wanted = {field: visit.query[field] for field in FIELDS if field in visit.query}
    found = await visit.cached("acls", lambda: list_acls(visit.cluster, Filter()))
    rules = [rule for rule in found if wanted.items() <= dict(zip(FIELDS, rule.words, strict=True)).items()]
    if not rules:
        raise ValueError("no matching ACL exists; it may already have been removed")
    return visit.render(
        "remove_acl.html",
        acls=Table(_columns(has_links=False), rules, {}),
        previewed_json=json.dumps([rule.words for rule in rules]),
        command=command(visit, "acls", "remove", *_words("", rules)) if len(rules) == 1 else "",
        principal=rules[0].principal,
        others=sum(rule.principal == rules[0].principal for rule in found) - len(rules),
    )


@page.post("/access/acls/remove", on=farewell)
async def remove(visit: Visit) -> Response:
    """Remove the previewed ACLs."""
    gone = await delete_acls(visit.cluster, [Filter(*rule) for rule in _shown(visit)])
    return visit.redirect("/access/acls", f"Removed {_count(gone)}.")


def _shown(visit: Visit) -> list[Rule]:
    try:
        rules = [Rule.of_words(words) for words in json.loads(visit.form["acls"])]
    except (KeyError, TypeError, ValueError, AttributeError):
        rules = []
    if not rules:
        raise ValueError("the form contains no valid ACLs; preview the change again")
    return rules


def _count(rules: Iterable[Rule]) -> str:
    count = len(list(rules))
    return f"{count} ACL{'' if count == 1 else 's'}"
