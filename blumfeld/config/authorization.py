"""Authorizer configuration: `authorizer.class.name`, `super.users` and `allow.everyone.if.no.acl.found`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.config.values import ConfigError, split_list

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

AUTHORIZER: Final = "authorizer.class.name"
SUPER_USERS: Final = "super.users"
ALLOW_EVERYONE: Final = "allow.everyone.if.no.acl.found"
STANDARD: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
_LEGACY_AUTHORIZERS: Final = ("kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer")
_CONFLUENT: Final = "io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer"
_RULE_PROVIDERS: Final = "confluent.authorizer.access.rule.providers"
_ANONYMOUS: Final = "User:ANONYMOUS"
_PLAINTEXT: Final = "PLAINTEXT"


class Authorization(NamedTuple):
    """The settings of the standard authorizer.

    `super_users` are the principals that may perform any operation. `allow_everyone` is whether all principals may
    access resources that have no ACL.
    """

    super_users: frozenset[str]
    allow_everyone: bool


def authorization(config: Config) -> Authorization | None:
    """Return the authorizer settings, or None if authorization is disabled.

    Raises ConfigError if the authorizer class is unsupported or `super.users` is malformed.
    """
    name = config.str(AUTHORIZER).strip()
    if not name:
        return None
    allow_everyone = config.unknown.get(ALLOW_EVERYONE, "").strip().lower() == "true"
    if name != STANDARD and not (allow_everyone and _uses_only_acls(name, config)):
        allowed = f"{STANDARD}, which is the only supported authorizer"
        raise ConfigError(AUTHORIZER, name, config.origin(AUTHORIZER), allowed)
    given = config.unknown.get(SUPER_USERS, "")
    super_users = frozenset(filter(None, map(str.strip, given.split(";"))))
    for principal in super_users:
        if ":" not in principal:
            allowed = "a list of principals such as User:name, separated by semicolons"
            raise ConfigError(SUPER_USERS, given, config.origin(SUPER_USERS), allowed)
    return Authorization(super_users, allow_everyone)


def _uses_only_acls(authorizer: str, config: Config) -> bool:
    """Return whether an authorizer class enforces only ACLs, so that StandardAuthorizer can replace it."""
    if authorizer == _CONFLUENT:
        return set(split_list(config.unknown.get(_RULE_PROVIDERS, ""))) <= {"ZK_ACL", "KRAFT_ACL"}
    return authorizer in _LEGACY_AUTHORIZERS


def check_authorization(config: Config, *, alone: bool) -> None:
    """Validate the authorizer settings.

    Raise ConfigError if they are invalid or would prevent the controllers from forming a quorum. `alone` is true unless
    this node is part of a local multi-broker cluster (`--brokers`).
    """
    found = authorization(config)
    if found is None or found.allow_everyone or _ANONYMOUS in found.super_users:
        return
    if alone and len(config.list("controller.quorum.voters")) < 2:
        return
    from blumfeld.config.listeners import parse_listeners

    plain = [end.name for end in parse_listeners(config).controller if end.security_protocol == _PLAINTEXT]
    if plain:
        reason = (
            "The controllers would reject each other's requests, because they connect on the unauthenticated "
            f"listener {plain[0]} and no ACLs exist until they have formed a quorum. Add {_ANONYMOUS} to super.users"
        )
        raise ConfigError(SUPER_USERS, config.unknown.get(SUPER_USERS, ""), config.origin(SUPER_USERS), reason=reason)


def config_warnings(config: Config) -> Iterator[str]:
    """Yield warnings about authorizer settings that are accepted but are probably mistakes."""
    name = config.str(AUTHORIZER).strip()
    if name not in ("", STANDARD):
        yield f"{AUTHORIZER}: the class {name} is not available, so ACLs are enforced as by the built-in {STANDARD}"
    if not name:
        for ignored in (SUPER_USERS, ALLOW_EVERYONE):
            if ignored in config.unknown:
                yield f"{ignored} has no effect without {AUTHORIZER}: all operations are allowed for all users"
    elif ",User:" in config.unknown.get(SUPER_USERS, ""):
        yield (
            f"The principals in {SUPER_USERS} must be separated by semicolons; this comma-separated value is read as "
            "a single principal"
        )
