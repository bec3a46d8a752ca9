"""Tests which ACLs a selection creates and matches, over all combinations of principals and hosts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import combinations, product
from typing import Any

import pytest

from blumfeld.client.admin.acl_selection import CLUSTER, AclSelection
from blumfeld.security.acls import AclBinding, Operation, PatternType, Permission, ResourceType

TOPIC = (ResourceType.TOPIC, "orders")
FIELDS: dict[str, Any] = {
    "principals": ["ann"],
    "allowed": ["bob"],
    "denied": ["eve"],
    "allow_hosts": ["192.0.2.1"],
    "deny_hosts": ["192.0.2.2"],
}
EXISTING = [
    AclBinding(*TOPIC, PatternType.LITERAL, f"User:{name}", host, Operation.ALL, permission)
    for name, host, permission in product(
        ("ann", "bob", "eve", "other"), ("192.0.2.1", "192.0.2.2", "*"), (Permission.ALLOW, Permission.DENY)
    )
]


def accepted_selections() -> Iterator[AclSelection]:
    for count in range(1, len(FIELDS) + 1):
        for names in combinations(FIELDS, count):
            with suppress(ValueError):
                yield AclSelection(resources=[TOPIC], **{name: FIELDS[name] for name in names})


def matched(selection: AclSelection, rules: list[AclBinding] = EXISTING) -> set[AclBinding]:
    return {rule for rule in rules if any(each.matches(rule) for each in selection.filters())}


def test_every_principal_and_host_takes_effect_or_is_refused() -> None:
    selections = list(accepted_selections())
    assert len(selections) == 23
    for selection in selections:
        principals = {f"User:{name}" for name in (*selection.principals, *selection.allowed, *selection.denied)}
        for rules in (matched(selection), selection.rules()) if principals else (matched(selection),):
            assert not principals or {rule.principal for rule in rules} == principals, selection
            for permission, hosts, names in (
                (Permission.ALLOW, selection.allow_hosts, selection.allowed),
                (Permission.DENY, selection.deny_hosts, selection.denied),
            ):
                if hosts or not principals:
                    assert {rule.host for rule in rules if rule.permission_type == permission} == set(hosts), selection
                for name in names:
                    assert {rule.permission_type for rule in rules if rule.principal == f"User:{name}"} == {permission}


def test_a_selection_matches_the_acls_that_it_creates() -> None:
    for each, pattern in product(accepted_selections(), (None, PatternType.LITERAL, PatternType.PREFIXED)):
        selection = replace(each, pattern=pattern, resources=[TOPIC, CLUSTER])
        if selection.has_principal:
            assert matched(selection, selection.rules()) == set(selection.rules())


def test_a_role_can_match_any_pattern_type() -> None:
    selection = AclSelection(["ann"], roles=["producer"], resources=[TOPIC])
    prefixed = replace(selection, pattern=PatternType.PREFIXED).rules()
    assert not matched(selection, prefixed)
    assert matched(replace(selection, pattern=PatternType.ANY), prefixed) == set(prefixed)


@pytest.mark.parametrize("field", [*FIELDS, "resources"])
def test_an_empty_value_is_refused(field: str) -> None:
    empty = (ResourceType.TOPIC, "") if field == "resources" else ""
    selection = AclSelection(**{**FIELDS, "resources": [TOPIC], field: [empty]})
    for convert in (selection.rules, selection.filters):
        with pytest.raises(ValueError, match="is empty"):
            convert()
