"""Choose the user to advise for a seed that has ACLs but no users, such as the file of `clone --save`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import count
from typing import Final, NamedTuple, cast

import click

from blumfeld.launch.security.acl_options import parse_rules
from blumfeld.node.cluster_security import NODES
from blumfeld.security.acls import WILDCARD, Acl, AclBinding, Operation, Permission, ResourceType
from blumfeld.security.authorizer import AclIndex

_PLAIN_NAME: Final = r"(?a)\w[\w.@-]*"
"""A name that SCRAM accepts and that needs no quotes in a shell."""
_OPERATIONS: Final = (Operation.READ, Operation.WRITE)


class UserAdvice(NamedTuple):
    """A user, and the rule that this user still needs to read and write the topics, if any."""

    name: str
    missing_acl: str = ""

    @property
    def options(self) -> str:
        """The advice as options of `blumfeld up`."""
        return f"--user {self.name}:secret" + (f' --acl "{self.missing_acl}"' if self.missing_acl else "")


def advise_user(acls: Iterable[str], topics: Sequence[str]) -> UserAdvice:
    """Return a user who can read and write all `topics` from this machine, preferably without a further rule."""
    by_user = _topic_acls_by_user(acls)
    shared = by_user.pop(WILDCARD, [])
    names = [name for name in by_user if name != NODES and re.fullmatch(_PLAIN_NAME, name)]
    new_name = next(name for number in count() if (name := f"admin{number or ''}") not in by_user)
    for name in (*names, new_name):
        index = AclIndex(cast("list[Acl]", shared + by_user.get(name, [])))  # the index only reads the fields
        if all(index.allows(operation, ResourceType.TOPIC, topic) for topic in topics for operation in _OPERATIONS):
            return UserAdvice(name)
    # No further rule overrides a denial.
    never_denied = [name for name in names if all(acl.permission_type == Permission.ALLOW for acl in by_user[name])]
    name = max(never_denied, key=lambda name: len(by_user[name]), default=new_name)
    return UserAdvice(name, f"{name} --topic '*' --group '*'")


def _topic_acls_by_user(acls: Iterable[str]) -> dict[str, list[AclBinding]]:
    """Return the ACLs on topics that apply to a client on this machine, by user name."""
    by_user: dict[str, list[AclBinding]] = {}
    for text in acls:
        with suppress(click.BadParameter):  # the start with a user reports an invalid rule
            for acl in parse_rules(text):
                kind, _, name = acl.principal.partition(":")
                if kind == "User" and acl.resource_type == ResourceType.TOPIC and acl.host in (WILDCARD, "127.0.0.1"):
                    by_user.setdefault(name, []).append(acl)
    return by_user
