"""Tests the parsing of `--acl` options."""

from __future__ import annotations

import click
import pytest

from blumfeld.launch.security.acl_options import format_rule, parse_rules
from blumfeld.security.acls import Operation, PatternType, Permission, ResourceType


def acl_summaries(text: str) -> set[str]:
    """Return each ACL in the short form `User:alice read topic orders`, omitting defaults."""
    return {
        " ".join(
            [
                *(["not"] if rule.permission_type == Permission.DENY else []),
                rule.principal,
                Operation(rule.operation).name.lower(),
                ResourceType(rule.resource_type).name.lower(),
                rule.resource_name + ("…" if rule.pattern_type == PatternType.PREFIXED else ""),
                *([] if rule.host == "*" else [rule.host]),
            ]
        )
        for rule in parse_rules(text)
    }


@pytest.mark.parametrize(
    ("text", "rules"),
    [
        ("alice --topic orders", {"User:alice all topic orders"}),
        ("alice -t orders -o read -o DescribeConfigs", {
            "User:alice read topic orders", "User:alice describe_configs topic orders",
        }),
        ("alice bob -t a", {"User:alice all topic a", "User:bob all topic a"}),
        ("--allow-principal User:alice --operation Alter-Configs --cluster", {
            "User:alice alter_configs cluster kafka-cluster",
        }),
        ("--allow-principal User:* --deny-principal User:eve --deny-host 10.0.0.1 --topic '*'", {
            "User:* all topic *", "not User:eve all topic * 10.0.0.1",
        }),
        ("alice --producer --topic orders", {
            f"User:alice {operation} topic orders" for operation in ("write", "describe", "create")
        }),
        ("alice --producer --topic o --transactional-id x --idempotent", {
            "User:alice write topic o", "User:alice describe topic o", "User:alice create topic o",
            "User:alice write transactional_id x", "User:alice describe transactional_id x",
            "User:alice idempotent_write cluster kafka-cluster",
        }),
        ("alice --consumer --topic o --group g --prefixed", {
            "User:alice read topic o…", "User:alice describe topic o…", "User:alice read group g…",
        }),
        ("alice --host 10.0.0.1 --host ::1 --group g -o read", {
            "User:alice read group g 10.0.0.1", "User:alice read group g ::1",
        }),
        ("'CN=a, O=b' --topic t", {"User:CN=a, O=b all topic t"}),
    ],
)  # fmt: skip
def test_options_expand_to_the_expected_acls(text: str, rules: set[str]) -> None:
    assert acl_summaries(text) == rules


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("--topic t", "Missing principal"),
        ("alice", "Missing resource"),
        ("alice --consumer --topic t", "--consumer needs a --topic and a --group"),
        ("alice --producer --group t", "--producer needs a --topic"),
        (
            "alice --producer --topic t --operation read",
            "--producer and --consumer cannot be combined with --operation",
        ),
        ("alice --topic t --idempotent", "--idempotent requires --producer"),
        (
            "alice --group g --operation write",
            "write is not a valid operation on a group. Choose from read, delete, describe",
        ),
        ("alice --topic t --operation fly", "'fly' is not a valid operation. Choose from all, read"),
        ("alice --topic t --resource-pattern-type match", "can only be used to list or remove ACLs"),
        ("bob --deny-host 192.0.2.7 --topic t", "--deny-host requires --deny-principal"),
        ("--deny-principal eve --host 192.0.2.7 --topic t", "--allow-host requires --allow-principal"),
        ("alice --consumer --topic t --group g --cluster", "--consumer selects nothing on --cluster"),
        ("alice --topic t --prefixed --resource-pattern-type literal", "cannot be combined"),
        ("alice --topic '' --prefixed", "--topic name is empty"),
        ("alice --topics t", "No such option"),
        ("alice --topic 't", "No closing quotation"),
    ],
)
def test_invalid_options_are_rejected_with_the_reason(text: str, message: str) -> None:
    with pytest.raises(click.BadParameter, match=message.replace("?", r"\?")):
        parse_rules(text)


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("alice --producer --topic t --group g", "--group has no effect with --producer"),
        ("alice --topic * --prefixed", "only names that start with *"),
        ("--deny-principal User: --topic t", "matches no user"),
        ("--deny-principal eve --deny-host laptop --topic t", "matches no client"),
    ],
)
def test_a_part_without_effect_causes_a_warning(text: str, warning: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert parse_rules(text)
    assert warning in capsys.readouterr().err


@pytest.mark.parametrize("resource", ["--topic t", "--group g --prefixed", "--transactional-id i", "--cluster"])
@pytest.mark.parametrize("principal", ["alice", "--deny-principal User:alice"])
def test_every_acl_that_a_broker_can_store_is_parsed_as_it_was_formatted(principal, resource):
    (rule,) = parse_rules(f"{principal} {resource}")
    for stored in (rule._replace(operation=each) for each in Operation if each > Operation.ANY):
        assert parse_rules(format_rule(stored)) == [stored]
