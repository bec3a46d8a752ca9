"""Tests the features, users and ACLs in a new cluster's bootstrap metadata."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.activation import feature_records
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io import checkpoint
from blumfeld.config.kafka_config import load
from blumfeld.env.disk import make_durable_directories
from blumfeld.env.environment import Env
from blumfeld.node.bootstrap_metadata import (
    parse_acl,
    parse_levels,
    parse_user,
    write_bootstrap_records,
)
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import bootstrap_records, read_bootstrap_records
from blumfeld.security.acls import Operation, PatternType
from blumfeld.security.sasl.scram import SCRAM_MECHANISMS

ENV = Env.in_memory()


def test_scram_credential_round_trips_through_bootstrap_metadata() -> None:
    user = parse_user('SCRAM-SHA-512=[name=alice,password="se cret",iterations=8192]', ENV.entropy)
    kind = SCRAM_MECHANISMS["SCRAM-SHA-512"]
    salted = kind.salted("se cret", user.salt, 8192)
    assert (user.name, user.mechanism, user.server_key) == ("alice", 2, kind.mac(salted, b"Server Key"))
    make_durable_directories(ENV.disk, "/data")
    write_bootstrap_records(ENV, "/data", [user])
    assert read_bootstrap_records(ENV.disk, "/data") == [*feature_records(default_levels()), user]


@pytest.mark.parametrize(("in_snapshot", "level"), [({"metadata.version": 30}, 30), ({}, 25)])
def test_records_in_the_bootstrap_snapshot_of_kafka_4_4_take_precedence(in_snapshot, level) -> None:
    env, directory = Env.in_memory(), "/data/__cluster_metadata-0"
    make_durable_directories(env.disk, directory)
    write_bootstrap_records(env, "/data", [], {"metadata.version": 25})
    values = [encode_record(record, 30) for record in feature_records(in_snapshot)]
    contents = checkpoint.SnapshotContents(NO_VOTERS, 0, 0, values)
    checkpoint.write(env.disk, directory, BOOTSTRAP_SNAPSHOT, contents, now_ms=1)
    found = bootstrap_records(load(settings=["log.dirs=/data"]), env)
    assert list(found) == feature_records({"metadata.version": level})


def test_initial_acl_with_an_invalid_cidr_range_is_rejected() -> None:
    with pytest.raises(StartError, match="not a valid CIDR range"):
        parse_acl("User:eve\tdeny\tread\ttopic\torders\tliteral\t10.0.0.0/33", ENV.entropy)


def test_feature_levels_can_follow_an_older_release() -> None:
    levels = parse_levels("4.0", ["share.version=1", "transaction.version=0"])
    assert levels == {"metadata.version": 25, "group.version": 1, "share.version": 1}
    make_durable_directories(ENV.disk, "/older")
    write_bootstrap_records(ENV, "/older", [], levels)
    assert read_bootstrap_records(ENV.disk, "/older") == feature_records(levels)
    assert parse_levels(None, []) is None


@pytest.mark.parametrize(
    ("release", "feature", "says"),
    [
        ("9.9", "group.version=1", "Use a release from 3.7-IV2 to 4.4"),
        ("3.6", "group.version=1", "Use a release from 3.7-IV2 to 4.4"),
        (None, "metadata.version=25", "use --release-version to set"),
        (None, "test.feature.version=1", "The features are eligible.leader.replicas.version, group.version"),
        (None, "group.version=2", "group.version must be 0 to 1"),
        (None, "group.version", "group.version must be 0 to 1"),
        ("3.9", "eligible.leader.replicas.version=1", "requires metadata.version 23"),
    ],
)
def test_invalid_feature_levels_are_rejected(release: str | None, feature: str, says: str) -> None:
    with pytest.raises(StartError, match=says):
        parse_levels(release, [feature])


def test_create_users_property_yields_scram_records() -> None:
    users = "SCRAM-SHA-256=[name=alice,password=a]\nSCRAM-SHA-512=[name=bob,password=b]\n"
    config = load(settings=[f"blumfeld.create.users={users}", "log.dirs=/nowhere"])
    found = bootstrap_records(config, ENV)
    assert [(record.name, record.mechanism) for record in found] == [("alice", 1), ("bob", 2)]
    assert bootstrap_records(load(settings=["log.dirs=/nowhere"]), ENV) == ()


def test_create_acls_property_yields_deduplicated_acl_records() -> None:
    acls = "".join(
        f"User:alice\tallow\t{operation}\ttopic\torders\tprefixed\t*\n" for operation in ("read", "write", "read")
    )
    found: Any = bootstrap_records(load(settings=[f"blumfeld.create.acls={acls}", "log.dirs=/nowhere"]), ENV)
    assert [(r.principal, r.resource_name, r.operation, r.pattern_type) for r in found] == [
        ("User:alice", "orders", Operation.READ, PatternType.PREFIXED),
        ("User:alice", "orders", Operation.WRITE, PatternType.PREFIXED),
    ]
    assert len({record.id for record in found}) == 2


@pytest.mark.parametrize(
    "line", ["alice", "User:a\tallow\tfly\ttopic\to\tliteral\t*", "User:a\tallow\tread\ttopic\to\tmatch\t*"]
)
def test_invalid_acl_line_is_rejected(line: str) -> None:
    with pytest.raises(StartError, match="literal or prefixed"):
        parse_acl(line, ENV.entropy)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("alice:secret", "must be in the form"),
        ("SCRAM-SHA-1=[name=a,password=topsecret]", "one of SCRAM-SHA-256, SCRAM-SHA-512"),
        ("SCRAM-SHA-256=[name=a]", "requires the fields `name` and `password`"),
        ("SCRAM-SHA-256=[password=topsecret]", "requires the fields `name` and `password`"),
        ("SCRAM-SHA-256=[name=a,password=top,secret]", "a password that contains a comma"),
        ("SCRAM-SHA-256=[name=a,password=topsecret,iterations=1]", "4096 to 16384"),
        ("SCRAM-SHA-256=[name=a,saltedpassword=eA==]", "both `salt` and `saltedpassword`"),
    ],
)
def test_invalid_user_is_rejected_without_revealing_the_password(text: str, says: str) -> None:
    with pytest.raises(StartError, match=says) as error:
        parse_user(text, ENV.entropy)
    assert "topsecret" not in str(error.value)
