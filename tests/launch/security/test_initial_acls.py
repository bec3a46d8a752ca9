"""Tests `up --acl` on the first start and on restarts."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.launch.security.acl_options import parse_rules
from blumfeld.launch.security.initial_acls import enable_acls
from blumfeld.node.cluster_security import ClusterSecurity
from blumfeld.node.errors import StartError

RULES = parse_rules("alice --consumer --topic orders --group g")


def test_initial_acls_persist_and_cannot_be_changed_by_flags(tmp_path: Path) -> None:
    guard = ClusterSecurity.for_data(str(tmp_path))
    enable_acls(guard, RULES, is_new=True)
    assert guard.nodes["super.users"] == "User:nodes"
    assert guard.nodes["blumfeld.create.acls"].splitlines() == ["\t".join(rule.display_fields) for rule in RULES]
    guard.save()
    for rules in (RULES, []):
        again = ClusterSecurity.for_data(str(tmp_path))
        enable_acls(again, rules, is_new=False)
        assert (again.nodes, again.files) == (guard.nodes, guard.files)
    with pytest.raises(StartError, match="Use `blumfeld acls` to change its ACLs"):
        enable_acls(ClusterSecurity.for_data(str(tmp_path)), RULES[:1], is_new=False)


def test_acls_cannot_be_enabled_on_an_existing_cluster(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="Choose another --data"):
        enable_acls(ClusterSecurity.for_data(str(tmp_path)), RULES, is_new=False)
