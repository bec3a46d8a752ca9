"""The initial ACLs of `up --acl`.

They are written to the bootstrap metadata of a new cluster. Afterwards `blumfeld acls` or `kafka-acls` changes them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.config.authorization import STANDARD
from blumfeld.node.cluster_security import NODES
from blumfeld.node.errors import StartError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.node.cluster_security import ClusterSecurity
    from blumfeld.security.acls import AclBinding

FILE: Final = "acls.tsv"


def enable_acls(security: ClusterSecurity, rules: Iterable[AclBinding], *, is_new: bool) -> None:
    """Enable the authorizer with `rules` as the initial ACLs. `is_new` is true if the cluster has no metadata yet.

    Raises StartError if the cluster already exists and was created with different rules.
    """
    lines = "".join("\t".join(rule.display_fields) + "\n" for rule in rules)
    saved = security.read_saved(FILE)
    if lines and not is_new and lines != saved:
        raise StartError(
            "--acl applies only to a new cluster, and this cluster already exists."
            + (" Use `blumfeld acls` to change its ACLs" if saved else " Choose another --data")
        )
    security.files[FILE] = lines = lines or saved or ""
    security.nodes |= {
        "authorizer.class.name": STANDARD,
        "super.users": f"User:{NODES}",
        "blumfeld.create.acls": lines,
    }
