"""The initial metadata of a new cluster, stored as `bootstrap.checkpoint` in the metadata directory.

As with `kafka-storage format`, the file holds the feature levels that `--release-version` and `--feature` select, and
the users that `--add-scram` adds. Only the first active controller of the cluster applies the file. This module
writes the file and parses those options.

Invariant: the file contains salted SCRAM credentials, never passwords.
"""

from __future__ import annotations

import re
from base64 import b64decode
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.activation import feature_records
from blumfeld.cluster.metadata.features import (
    LATEST_METADATA_VERSION,
    LEVELS,
    METADATA_VERSION,
    MINIMUM_METADATA_VERSION,
    REQUIRED_METADATA_VERSIONS,
    default_levels,
)
from blumfeld.cluster.metadata.releases import level_of
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io import checkpoint
from blumfeld.env.disk import make_durable_directories
from blumfeld.node.errors import StartError
from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord
from blumfeld.security.acls import AclBinding
from blumfeld.security.principal import address_range
from blumfeld.security.sasl.scram import MAX_ITERATIONS, MIN_ITERATIONS, SCRAM_MECHANISMS, credential, new_credential

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.env.entropy import Entropy
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.metadata_log import UserScramCredentialRecord
    from blumfeld.protocol.schema import Record

_SCRAM_SYNTAX: Final = (
    "in the form SCRAM-SHA-512=[name=alice,password=…] (optionally with iterations=, salt= and saltedpassword=)"
)
_USER = re.compile(r"(?P<mechanism>[^=]+)=\[(?P<parts>.*)\]", re.DOTALL)
_PARTS: Final = {"name", "password", "iterations", "salt", "saltedpassword"}


def write_bootstrap_records(
    env: Env, directory: str, records: Sequence[Record], levels: Mapping[str, int] | None = None
) -> None:
    """Atomically write the bootstrap checkpoint in Kafka's format. The feature `levels` default to the latest."""
    levels = levels or default_levels()
    version = levels[METADATA_VERSION]
    values = [encode_record(record, version) for record in (*feature_records(levels), *records)]
    contents = checkpoint.SnapshotContents(NO_VOTERS, 0, 0, values)
    make_durable_directories(env.disk, directory)
    checkpoint.write(
        env.disk, directory, BOOTSTRAP_SNAPSHOT, contents, now_ms=env.clock.time_ms(), name=checkpoint.BOOTSTRAP_FILE
    )


def parse_levels(release: str | None, features: Sequence[str]) -> dict[str, int] | None:
    """Return the feature levels selected by `--release-version` and `--feature`, or None if neither is given.

    Features that are not named get the default level of the release. Raises StartError.
    """
    if release is None and not features:
        return None
    metadata_version = LATEST_METADATA_VERSION if release is None else level_of(release)
    if metadata_version is None or metadata_version < MINIMUM_METADATA_VERSION:
        raise StartError(f"--release-version {release} is not supported. Use a release from 3.7-IV2 to 4.4")
    levels = default_levels(metadata_version)
    for text in features:
        name, _, level = text.partition("=")
        if name == METADATA_VERSION:
            raise StartError(f"--feature {text}: use --release-version to set {METADATA_VERSION}")
        highest = len(LEVELS.get(name, ()))
        if not highest:
            raise StartError(f"--feature {text}: unknown feature. The features are {', '.join(LEVELS)}")
        if level not in map(str, range(highest + 1)):
            raise StartError(f"--feature {text}: the level of {name} must be 0 to {highest}")
        if metadata_version < REQUIRED_METADATA_VERSIONS.get((name, int(level)), 0):
            raise StartError(
                f"--feature {text} requires {METADATA_VERSION} {REQUIRED_METADATA_VERSIONS[name, int(level)]} or later"
            )
        levels[name] = int(level)
    return {name: level for name, level in levels.items() if level}


def parse_acl(line: str, entropy: Entropy) -> AccessControlEntryRecord:
    """Parse one line of `blumfeld.create.acls` into an ACL record. Raises StartError."""
    try:
        rule = AclBinding.from_display_fields(line.split("\t"))
    except (KeyError, ValueError):
        raise StartError(
            f"blumfeld.create.acls: {line!r} must have seven tab-separated fields: principal, permission (allow or"
            " deny), operation, resource type, resource name, pattern type (literal or prefixed) and host"
        ) from None
    if "/" in rule.host and address_range(rule.host) is None:
        raise StartError(f"the ACL host {rule.host!r} is not a valid CIDR range. Use a form such as 10.0.0.0/8")
    return AccessControlEntryRecord(id=entropy.uuid(), **rule._asdict())


def parse_user(text: str, entropy: Entropy) -> UserScramCredentialRecord:
    """Parse an `--add-scram` value, in Kafka's syntax, into a credential record. Raises StartError."""
    match = _USER.fullmatch(text.strip())
    kind = SCRAM_MECHANISMS.get(match["mechanism"]) if match else None
    if match is None or kind is None:
        raise StartError(
            f"--add-scram must be {_SCRAM_SYNTAX}. The mechanism must be one of {', '.join(SCRAM_MECHANISMS)}"
        )
    fields = {}
    for part in match["parts"].split(","):
        name, equals, value = part.partition("=")
        if not equals or name.strip() not in _PARTS:
            raise StartError(
                f"--add-scram must be {_SCRAM_SYNTAX}. To set a password that contains a comma, use kafka-configs"
            )
        fields[name.strip()] = value[1:-1] if len(value) > 1 and value[0] == value[-1] == '"' else value
    try:
        iterations = int(fields.get("iterations", MIN_ITERATIONS))
        salt, salted = (b64decode(fields.get(name, ""), validate=True) for name in ("salt", "saltedpassword"))
    except ValueError:
        raise StartError(
            "--add-scram: iterations must be an integer, and salt and saltedpassword must be base64"
        ) from None
    if not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
        raise StartError(f"--add-scram: iterations must be from {MIN_ITERATIONS} to {MAX_ITERATIONS}")
    user, password = fields.get("name"), fields.get("password")
    if not user or (password is None and not (salt and salted)):
        raise StartError(
            "--add-scram requires the fields `name` and `password`. Instead of `password`, you can give both `salt` "
            "and `saltedpassword`"
        )
    if password is None:
        return credential(kind, user, salted, salt, iterations)
    if salt:
        return credential(kind, user, kind.salted(password, salt, iterations), salt, iterations)
    return new_credential(kind, user, password, entropy, iterations)
