"""Tests `blumfeld users` and `blumfeld quotas`."""

from __future__ import annotations

from blumfeld.testing import unique_name
from tests.cli.shell import Shell


def test_users_are_created_updated_and_removed(shell: Shell) -> None:
    name = unique_name("user")
    assert shell("users", "set", name, "--password", "secret") == f"Set the password of {name}\n"
    assert (
        shell("users", "set", name, "--password", "other", "--sasl", "scram-sha-256") == f"Set the password of {name}\n"
    )
    mine = [user["mechanism"] for user in shell.json("users") if user["user"] == name]
    assert sorted(mine) == ["SCRAM-SHA-256", "SCRAM-SHA-512"]
    assert shell("users", "remove", name) == f"Removed user {name}\n"
    assert name not in shell("users", "list")
    assert f"User {name} does not exist" in shell.fails("users", "remove", name)
    assert "printable ASCII" in shell.fails("users", "set", "Zoë", "--password", "secret")


def test_quotas_are_set_and_removed(shell: Shell) -> None:
    name = unique_name("user")
    entity = ("--user", name, "--client-id", "*")
    output = shell("quotas", "set", *entity, "request_percentage=20", "producer_byte_rate=1000")
    assert output == f"Updated the quotas of user {name}, any client-id\n"
    mine = [quota for quota in shell.json("quotas") if quota["user"] == name]
    assert mine == [
        {"user": name, "client_id": "*", "address": "-", "quota": "producer_byte_rate", "value": 1000.0},
        {"user": name, "client_id": "*", "address": "-", "quota": "request_percentage", "value": 20.0},
    ]
    assert shell("quotas", "remove", *entity, "request_percentage") == "Removed request_percentage\n"
    assert "has no request_percentage" in shell.fails("quotas", "remove", *entity, "request_percentage")
    assert shell("quotas", "remove", *entity) == "Removed producer_byte_rate\n"
    assert "Select a quota entity" in shell.fails("quotas", "set", "request_percentage=20")
    assert "invalid quota 'much'" in shell.fails("quotas", "set", "--user", name, "request_percentage=much")
