"""The initial ACLs of `up --acl`.

They are written to the bootstrap metadata of a new cluster. Afterwards `blumfeld acls` or `kafka-acls` changes them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.config.authorizing import STANDARD
from blumfeld.launch.errors import StartError
from blumfeld.launch.security.cluster_security import NODES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.security.acls import Rule

FILE: Final = "acls.tsv"


def permit(guard: Guard, rules: Iterable[Rule], *, is_new: bool) -> None:
    """Enable the authorizer with `rules` as the initial ACLs. `is_new` is true if the cluster has no metadata yet.

    Raises StartError if the cluster already exists and was created with different rules.
    """
    lines = "".join("\t".join(rule.words) + "\n" for rule in rules)
    kept = guard.kept(FILE)
    if lines and not is_new and lines != kept:
        raise StartError(
            "--acl applies only to a new cluster, and this cluster already exists."
            + (" Use `blumfeld acls` to change its ACLs" if kept else " Choose another --data")
        )
    guard.files[FILE] = lines = lines or kept or ""
    guard.nodes |= {
        "authorizer.class.name": STANDARD,
        "super.users": f"User:{NODES}",
        "blumfeld.create.acls": lines,
    }
