"""Tests that ACLs are evaluated like in Apache Kafka's StandardAuthorizer."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import permutations
from typing import Any

import pytest

from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord
from blumfeld.security.acls import AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType
from blumfeld.security.authorizer import AclIndex, Authorizer, Permissions
from blumfeld.security.principal import ANONYMOUS, Principal

ALICE = Principal("User", "alice")
BOB = Principal("User", "bob")
CLIENT_HOST = "10.0.0.1"


def acl(text: str) -> AccessControlEntryRecord:
    """Parse `allow alice read topic payments*` or `deny * all group g @10.0.0.1`; a trailing star marks a prefix."""
    words, _, host = text.partition(" @")
    permission, principal, operation, kind, name = words.split()
    prefixed = len(name) > 1 and name.endswith("*")
    return AccessControlEntryRecord(
        id=text.encode(),
        resource_type=ResourceType[kind.upper()],
        resource_name=name.removesuffix("*") if prefixed else name,
        pattern_type=PatternType.PREFIXED if prefixed else PatternType.LITERAL,
        principal=principal if ":" in principal else f"User:{principal}",
        host=host or "*",
        operation=Operation[operation.upper()],
        permission_type=Permission[permission.upper()],
    )


def authorizer(*acls: str, denials: list[str] | None = None, **more: Any) -> Authorizer:
    made = Authorizer(more.pop("super_users", ()), allow_if_no_acl=False, log_denial=(denials or []).append, **more)
    made.update_acls({one.encode(): acl(one) for one in acls})
    return made


def may(access: Permissions | None, operation: str, kind: str, name: str) -> bool:
    return access is None or access.may(Operation[operation.upper()], ResourceType[kind.upper()], name)


@pytest.mark.parametrize(
    ("acls", "allowed", "refused"),
    [
        ([], "", "read topic a, describe topic a, alter cluster kafka-cluster"),
        (["allow alice read topic a"], "read topic a, describe topic a", "read topic ab, write topic a, read group a"),
        (["allow alice alter_configs topic a"], "describe_configs topic a", "describe topic a"),
        (["allow alice all topic a"], "read topic a, alter_configs topic a", "read topic b"),
        (["allow alice read topic pay*"], "read topic pay, read topic payments", "read topic pa, read topic spay"),
        (["allow * write topic *"], "write topic a, describe topic b", "read topic a"),
        (["allow bob read topic a", "allow Group:alice read topic a"], "", "read topic a"),
        (["allow alice read topic *", "deny alice read topic s*"], "read topic a, describe topic s", "read topic s"),
        (["allow alice all topic a", "deny * write topic *"], "read topic a, describe topic a", "write topic a"),
        (["allow alice all topic a", "deny alice all topic a"], "", "read topic a, describe topic a"),
        (["allow alice read topic a @10.0.0.1"], "read topic a", ""),
        (["allow alice read topic a @10.0.0.2"], "", "read topic a"),
        (["allow alice read topic *", "deny alice read topic * @10.0.0.1"], "", "read topic a"),
        (["allow alice read topic a*", "allow alice write topic ab*", "deny alice read topic abc*"],
         "read topic ab, write topic abc", "write topic a, read topic abcd"),
        (["allow alice write topic payments*", "allow alice read topic p*"],
         "read topic pay, read topic payments, write topic payments", "write topic pay"),
    ],
)  # fmt: skip
def test_acls_allow_and_deny_operations(acls: list[str], allowed: str, refused: str) -> None:
    access = authorizer(*acls).permissions_for(ALICE, CLIENT_HOST)
    for text, expected in ((allowed, True), (refused, False)):
        for wanted in filter(None, text.split(", ")):
            assert may(access, *wanted.split()) is expected, wanted


def test_super_users_bypass_acls() -> None:
    guard = authorizer("deny * all topic *", super_users=["User:alice"])
    assert guard.permissions_for(ALICE, CLIENT_HOST) is None
    assert guard.permissions_for(ALICE._replace(by_token=True), CLIENT_HOST) is None
    assert not may(guard.permissions_for(BOB, CLIENT_HOST), "read", "topic", "a")


def test_allow_everyone_applies_only_to_resources_without_acls() -> None:
    guard = Authorizer((), allow_if_no_acl=True, log_denial=lambda _: None)
    assert may(guard.permissions_for(ANONYMOUS, CLIENT_HOST), "cluster_action", "cluster", "kafka-cluster")
    everywhere = guard.permissions_for(BOB, CLIENT_HOST)
    assert everywhere is not None
    assert everywhere.rules.allows_all(Operation.READ, ResourceType.TOPIC)
    guard.update_acls({b"1": acl("allow alice read topic a"), b"2": acl("deny alice write topic p*")})
    bob = guard.permissions_for(BOB, CLIENT_HOST)
    assert [may(bob, "write", "topic", name) for name in ("a", "b", "pay", "q")] == [False, True, False, True]
    guard.update_acls({b"1": acl("allow alice read topic a"), b"3": acl("allow alice read topic *")})
    assert not may(guard.permissions_for(BOB, CLIENT_HOST), "write", "topic", "b")


@pytest.mark.parametrize(
    ("acls", "anywhere"),
    [
        ([], False),
        (["allow alice write topic a"], True),
        (["allow alice write topic a*"], True),
        (["allow alice read topic a"], False),
        (["allow alice write topic a", "deny alice write topic a"], False),
        (["allow alice write topic ab*", "deny alice write topic a*"], False),
        (["allow alice write topic ab*", "deny alice write topic abc*"], True),
        (["allow alice write topic a", "deny alice write topic *"], False),
        (["allow alice write topic *", "deny alice write topic hard*"], True),
        (["allow alice write group a"], False),
        (["allow alice write topic abc", "allow alice read topic a*", "deny alice write topic ab*"], False),
        (["deny alice write topic a", "allow alice read topic b", "allow alice write topic c"], True),
        (["deny alice write topic a*", "allow alice write topic b*"], True),
    ],
)
def test_authorization_by_resource_type(acls: list[str], anywhere: bool) -> None:
    access = authorizer(*acls).permissions_for(ALICE, CLIENT_HOST)
    assert access is not None
    assert access.rules.allows_any(Operation.WRITE, ResourceType.TOPIC) is anywhere
    for order in permutations(map(acl, acls)):
        assert AclIndex(order).allows_any(Operation.WRITE, ResourceType.TOPIC) is anywhere


@pytest.mark.parametrize(
    ("denied", "everywhere"), [("write topic b", True), ("read topic b", False), ("all topic b*", False)]
)
def test_one_denial_among_other_acls_limits_a_wildcard(denied: str, everywhere: bool) -> None:
    acls = ["allow alice read topic *", "allow alice read topic a", "deny alice write topic a*", f"deny alice {denied}"]
    for order in permutations(map(acl, acls)):
        assert AclIndex(order).allows_all(Operation.READ, ResourceType.TOPIC) is everywhere


def test_update_removes_every_deleted_acl_and_keeps_the_others() -> None:
    guard = authorizer(*(f"allow alice read topic {name}" for name in "abc"))
    kept = acl("allow alice read topic b")
    guard.update_acls({kept.id: kept})
    assert [name for name in "abc" if may(guard.permissions_for(ALICE, CLIENT_HOST), "read", "topic", name)] == ["b"]


@pytest.mark.parametrize("position", [1, 2, 3, 5], ids=["permission", "operation", "resource type", "pattern type"])
def test_any_is_not_a_valid_value_of_an_acl(position: int) -> None:
    fields = ["User:alice", "allow", "read", "topic", "a", "literal", "*"]
    fields[position] = "any"
    with pytest.raises(ValueError, match="not allowed in an ACL"):
        AclBinding.from_display_fields(fields)


def test_authorized_operations_reflect_the_acls() -> None:
    access = authorizer("allow alice read topic a", "allow * alter cluster kafka-cluster").permissions_for(
        ALICE, CLIENT_HOST
    )
    assert access is not None
    assert access.topic_operations("a") == 1 << Operation.READ | 1 << Operation.DESCRIBE
    assert access.cluster_operations() == 1 << Operation.ALTER | 1 << Operation.DESCRIBE
    assert access.group_operations("g") == 0
    only = authorizer("allow alice create cluster kafka-cluster").permissions_for(ALICE, CLIENT_HOST)
    assert only is not None
    assert only.cluster_operations() == 0, "the cluster may not be described"


def test_acl_changes_apply_to_new_decisions() -> None:
    guard = authorizer("allow alice read topic a")
    before = guard.permissions_for(ALICE, CLIENT_HOST)
    assert before is guard.permissions_for(ALICE, CLIENT_HOST)
    acls = {b"1": acl("allow alice read topic b"), b"2": acl("allow bob read topic a")}
    guard.update_acls(acls)
    assert [may(guard.permissions_for(principal, CLIENT_HOST), "read", "topic", "a") for principal in (ALICE, BOB)] == [
        False,
        True,
    ]
    assert may(before, "read", "topic", "a"), "an earlier snapshot is unchanged"
    guard.update_acls({})
    assert not may(guard.permissions_for(BOB, CLIENT_HOST), "read", "topic", "a")


def test_clients_with_the_same_acls_share_cached_rules() -> None:
    guard = authorizer("allow * read topic a", "allow alice read topic b @10.0.0.9")
    rules = [
        guard.permissions_for(principal, host).rules
        for principal, host in ((BOB, CLIENT_HOST), (ANONYMOUS, "10.0.0.7"), (ALICE, CLIENT_HOST))
    ]  # type: ignore[union-attr]
    assert rules[0] is rules[1] is not rules[2]
    assert guard.permissions_for(ALICE, "10.0.0.8").rules is rules[2]  # type: ignore[union-attr]
    assert guard.permissions_for(ALICE, "10.0.0.9").rules is not rules[2]  # type: ignore[union-attr]


@pytest.mark.parametrize("written", ["::1", "0:0:0:0:0:0:0:1"])
def test_ipv6_host_matches_in_short_and_java_notation(written: str) -> None:
    guard = authorizer(f"allow alice read topic a @{written}")
    assert may(guard.permissions_for(ALICE, "::1"), "read", "topic", "a")
    assert not may(guard.permissions_for(ALICE, "::2"), "read", "topic", "a")


def test_ipv4_mapped_host_matches_the_ipv4_address() -> None:
    """Apache Kafka compares the text, so there this ACL matches no client."""
    guard = authorizer("allow alice read topic a @::ffff:127.0.0.1")
    assert may(guard.permissions_for(ALICE, "127.0.0.1"), "read", "topic", "a")
    assert not may(guard.permissions_for(ALICE, "::1"), "read", "topic", "a")


def test_ipv4_host_matches_an_ipv4_mapped_address() -> None:
    guard = authorizer("allow alice read topic a @10.0.0.1")
    assert may(guard.permissions_for(ALICE, "::ffff:10.0.0.1"), "read", "topic", "a")


@pytest.mark.parametrize(
    ("written", "inside", "outside"),
    [
        ("10.0.0.0/24", "10.0.0.0 10.0.0.255 ::ffff:10.0.0.7", "10.0.1.0 9.255.255.255 ::a00:1"),
        ("010.0.0.77/24", "10.0.0.1", "8.0.0.1"),
        ("0.0.0.0/0", "192.168.1.1", "::1 unknown"),
        ("2001:db8::/32", "2001:db8:0:0:0:0:0:1 2001:db8:ffff::", "2001:db9:: 10.0.0.1"),
        ("[fe80::1]/10", "fe80::2%eth0", "::1"),
        ("10.0.0.0/255.0.0.0", "", "10.0.0.1"),
    ],
)
def test_cidr_range_allows_and_denies_the_addresses_in_it(written: str, inside: str, outside: str) -> None:
    guard = authorizer(
        f"allow alice read topic a @{written}", "allow alice read topic b", f"deny * read topic b @{written}"
    )
    for host in (*inside.split(), *outside.split()):
        access, is_inside = guard.permissions_for(ALICE, host), host in inside.split()
        assert (may(access, "read", "topic", "a"), may(access, "read", "topic", "b")) == (is_inside, not is_inside)


def test_denials_are_logged_except_for_silent_checks() -> None:
    denials: list[str] = [""]
    access = authorizer(denials=denials).permissions_for(ALICE, CLIENT_HOST)
    assert access is not None
    assert not access.rules.allows(Operation.READ, ResourceType.TOPIC, "a")
    assert not access.may(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "t")
    assert denials[1:] == ["Principal User:alice is denied WRITE on transactional id 't' from host 10.0.0.1"]


def _matching(acls: Iterable[str], **wanted: Any) -> list[str]:
    return [one for one in acls if AclFilter(**wanted).matches(acl(one))]


def test_acl_filters_match_by_each_field() -> None:
    acls = [
        "allow alice read topic a",
        "deny alice all topic ab*",
        "allow bob read group a @10.0.0.1",
        "allow * write topic *",
    ]
    assert _matching(acls) == acls
    assert _matching(acls, principal="User:alice") == acls[:2]
    assert _matching(acls, resource_name="a") == [acls[0], acls[2]]
    assert _matching(acls, resource_name="abc", pattern_type=PatternType.MATCH) == [acls[1], acls[3]]
    assert _matching(acls, resource_name="ab", pattern_type=PatternType.LITERAL) == []
    assert _matching(acls, pattern_type=PatternType.PREFIXED) == [acls[1]]
    assert _matching(acls, resource_type=ResourceType.GROUP, host="10.0.0.1") == [acls[2]]
    assert _matching(acls, operation=Operation.READ, permission_type=Permission.ALLOW) == [acls[0], acls[2]]


def test_very_long_resource_names_are_not_cached() -> None:
    access = authorizer("allow alice read group g*").permissions_for(ALICE, CLIENT_HOST)
    assert access is not None
    assert may(access, "read", "group", "g" * 30_000)
    assert not access.rules._decisions
