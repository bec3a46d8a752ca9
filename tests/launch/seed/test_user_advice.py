"""The user that is advised for a seed with ACLs."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import up
from blumfeld.launch.seed.user_advice import advise_user


@pytest.mark.parametrize(
    ("acls", "name", "needs_acl"),
    [
        (["ann --cluster", "bob --topic '*'"], "bob", False),
        (["ann --topic shop.a", "bob --topic shop --prefixed"], "bob", False),
        (["ann bob --topic '*'", "--deny-principal ann --topic shop.a"], "bob", False),
        (["ann --topic '*' --host 192.0.2.1", "bob --topic '*' --host 127.0.0.1"], "bob", False),
        (["'User:*' --topic '*'"], "admin", False),
        (["ann --consumer --topic '*' --group g"], "ann", True),
        (["User:CN=ann,O=shop nodes Group:staff --topic '*'"], "admin", True),
        (["--deny-principal admin --topic shop.a"], "admin1", True),
        (["--no-such-option"], "admin", True),
    ],
)
def test_the_advised_user_can_use_every_topic(acls, name, needs_acl):
    topics = ["shop.a", "shop.b"]
    advice = advise_user(acls, topics)
    assert advice.name == name
    assert ("--acl" in advice.options) == needs_acl
    if needs_acl:
        assert advise_user([*acls, advice.missing_acl], topics).options == f"--user {name}:secret"


def test_up_prints_the_advice(tmp_path):
    (file := tmp_path / "seed.yaml").write_text("topics: [orders]\nacls: [bob --topic orders]")
    result = CliRunner().invoke(up.command, ["--port", "0", "--seed", str(file)])
    assert result.exit_code == 2
    assert "Add --user bob:secret to" in result.stderr
