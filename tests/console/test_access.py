"""Tests the ACL, user, quota and token pages on secured and unsecured clusters."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka
from tests.cli.shell import blumfeld
from tests.console.console_client import ConsoleClient, Page

pytestmark = pytest.mark.slow

PAGES = ("acls", "users", "quotas", "tokens")


@pytest.fixture(scope="module")
def guarded() -> Iterator[Cluster]:
    """Start a secured cluster in which alice may only consume one topic."""
    seed = {
        "topics": {"orders": {"records": ["two coffees"]}},
        "users": {"alice": "secret"},
        "acls": ["alice --consumer --topic orders --group kitchen"],
    }
    with Cluster(seed=seed, config={"delegation.token.secret.key": "another secret"}) as cluster:
        yield cluster


def root(cluster: Cluster) -> ConsoleClient:
    """Return a console client that authenticates as a super user."""
    return ConsoleClient(cluster.bootstrap_servers, security=cluster._security())


def run(command: list[str], cluster: Cluster, directory: Path) -> None:
    """Run a command line from a page as a super user."""
    file = directory / "root.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in cluster._security().items()))
    variables = {**os.environ, "BLUMFELD_COMMAND_CONFIG": str(file)}
    done = subprocess.run(
        [sys.executable, "-m", *command], capture_output=True, text=True, timeout=60, env=variables, check=False
    )
    assert done.returncode == 0, done.stderr


async def test_displayed_commands_carry_the_client_properties(guarded: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "my client.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in guarded.clients.security.items()))
    paths = ("", "/delete", "/groups", "/messages/0/0", "/messages")
    async with ConsoleClient(
        guarded.bootstrap_servers, security=guarded._security(), command_config=str(file)
    ) as console_client:
        for path in ("/access/acls", *(f"/topics/orders{path}" for path in paths)):
            page = await console_client.get(path)
            assert page.command[-2:] == ["--command-config", str(file)], path
    assert blumfeld(*page.command[1:]).stdout == "two coffees\n"


def rules(page: Page) -> list[str]:
    """Return the ACLs on a page, one string per row."""
    tables = page.soup.select("main tbody tr")
    return sorted(" ".join(cell.get_text() for cell in row.select("td")) for row in tables)


async def test_acls_are_previewed_before_they_are_added_or_removed(guarded: Cluster, tmp_path: Path) -> None:
    async with root(guarded) as console_client:
        listed = await console_client.get("/access")
        assert listed.url == "/access/acls"
        before = [
            "User:alice allow describe topic orders any",
            "User:alice allow read group kitchen any",
            "User:alice allow read topic orders any",
        ]
        assert [rule for rule in rules(listed) if "alice" in rule] == before
        form = await console_client.get("/access/acls/new")
        for fields, expected in (
            (
                {"who": "bob", "what": "consume", "name": "pay", "pattern": "prefixed", "group": "b"},
                ["describe topic pay…", "read group b…", "read topic pay…"],
            ),
            (
                {"who": "User:bob", "what": "produce", "name": "*"},
                ["create topic *", "describe topic *", "write topic *"],
            ),
            ({"who": "bob", "what": "cluster.alter_configs"}, ["alter configs cluster kafka-cluster"]),
        ):
            shown = await console_client.send(form, "Preview", **fields)
            assert rules(shown) == [f"User:bob allow {rule} any" for rule in expected]
            assert not rules(await console_client.get("/access/acls?q=bob"))
            done = await console_client.send(shown, "Add")
            assert rules(done) == rules(shown)
            for rule in done.soup.select("td[data-title=principal] a"):
                farewell = await console_client.get(rule["href"])
                assert len(rules(farewell)) == 1
                assert "Removed 1 ACL." in (await console_client.send(farewell, "Remove")).main
            assert not rules(await console_client.get("/access/acls?q=bob"))
        shown = await console_client.send(form, "Preview", who="bob", what="consume", name="pay", group="b")
        run(shown.command, guarded, tmp_path)  # the command line creates the same ACLs
        console_client.console.cache.invalidate()
        same = await console_client.get("/access/acls?q=bob")
        assert rules(same) == rules(shown)
        run((await console_client.get(same.soup.select_one("td a")["href"])).command, guarded, tmp_path)
        console_client.console.cache.invalidate()
        all_of_bob = await console_client.get("/access/acls/remove?principal=User:bob")
        assert len(rules(all_of_bob)) == 2
        assert "Removed 2 ACLs." in (await console_client.send(all_of_bob, "Remove")).main
        assert (
            "matches no client" in (await console_client.send(form, "Preview", who="bob", name="x", host="laptop")).main
        )
        for fields, complaint in (
            ({"who": " "}, "Enter a principal"),
            ({"who": "bob", "what": "topic.read"}, "Enter the topic name"),
            ({"who": "bob", "what": "consume", "name": "x"}, "Enter the group name"),
            (
                {"who": "bob", "what": "consume", "name": "x", "group": "g", "permission": "deny"},
                "needs a single operation",
            ),
            ({"who": "bob", "what": "cluster.all", "name": "orders"}, "cannot be limited to orders"),
            ({"who": "bob", "what": "group.read", "name": "*", "group": "g"}, "applies only to consuming"),
            ({"who": "bob", "what": "topic.read", "name": "x", "permission": ""}, "is not a valid permission"),
            ({"who": "bob", "what": "topic.dance", "name": "x"}, "is not a valid operation"),
        ):
            refused = await console_client.send(form, "Preview", **fields)
            assert (refused.status, complaint in refused.main) == (400, True)
        assert [rule for rule in rules(await console_client.get("/access/acls")) if "alice" in rule] == before


async def test_user_passwords_are_set_but_never_shown(guarded: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    def may_log_in(name: str, password: str) -> bool:
        module = guarded.clients.security["sasl.jaas.config"]
        other = module.replace('"alice"', f'"{name}"').replace('"secret"', f'"{password}"')
        with Kafka(
            guarded.bootstrap_servers, security={**guarded.clients.security, "sasl.jaas.config": other}, timeout_s=5
        ) as kafka:
            try:
                kafka.topics()
            except Exception:
                return False
            return True

    async with root(guarded) as console_client:
        form = await console_client.get("/access/users/user")
        for fields in ({"name": "bób"}, {"name": "alice"}, {"name": "bob", "mechanism": "PLAIN"}):
            refused = await console_client.send(form, "Create", password="open sesame", **fields)
            assert refused.status == 400
            assert "open sesame" not in refused.html
        made = await console_client.send(form, "Create", name="bob", password="open sesame")
        assert ("bob", "SCRAM-SHA-512", "4096") in [tuple(row.values()) for row in made.rows()]
        assert may_log_in("bob", "open sesame")
        one = await console_client.get("/access/users/user?name=bob")
        await console_client.send(one, "Set password", password="another")
        assert may_log_in("bob", "another")
        assert not may_log_in("bob", "open sesame")
        gone = await console_client.send(one, "Remove bob")
        assert "Removed user bob." in gone.main
        assert "bob" not in [row["user"] for row in gone.rows()]
    assert "open sesame" not in caplog.text


async def test_quotas_are_set_and_removed(guarded: Cluster) -> None:
    async with root(guarded) as console_client:
        new = await console_client.get("/access/quotas/quota")
        made = await console_client.send(
            new, "Save", **{"user": "alice", "client-id": "*", "producer_byte_rate": "1,500,000"}
        )
        (row,) = made.rows()
        assert (row["entity"], row["producer byte rate"]) == ("user alice, any client-id", "1.5 MB")
        one = await console_client.get(made.soup.select_one("td a")["href"])
        for other in ("", "2000"):  # the form for a new quota does not show the existing ones
            added = await console_client.send(
                new, "Save", **{"user": "alice", "client-id": "*", "consumer_byte_rate": other}
            )
            assert added.rows()[0]["producer byte rate"] == "1.5 MB"
            assert ("nothing was changed" in added.main) == (not other)
        typed = {"producer_byte_rate": "", "request_percentage": "12.5"}
        changed = await console_client.send(one, "Save", **typed)
        assert (changed.rows()[0]["producer byte rate"], changed.rows()[0]["request percentage"]) == ("–", "12.5")
        assert not (await console_client.send(one, "Save", producer_byte_rate="")).rows()
        for fields, complaint in (
            ({"user": "alice", "ip": "127.0.0.1"}, "For an IP quota, enter only the IP address"),
            ({"user": "alice", "producer_byte_rate": "much"}, "invalid quota 'much'"),
            ({"user": "alice", "request_percentage": "1,500"}, "either 1.500 or 1500"),
            ({"user": "alice", "producer_byte_rate": "1,5"}, "is ambiguous"),
            ({"user": "alice", "connection_creation_rate": "5"}, "does not apply to user alice"),
            ({"ip": "192.0.2.7", "producer_byte_rate": "5"}, "does not apply to ip"),
            ({"user": "alice", "producer_byte_rate": "0"}, "must be greater than 0"),
        ):
            refused = await console_client.send(new, "Save", **fields)
            assert (refused.status, complaint in refused.main) == (400, True)


async def test_token_is_shown_once_and_can_be_renewed_and_expired(guarded: Cluster) -> None:
    async with ConsoleClient(guarded.bootstrap_servers, security=guarded.clients.security) as alice:
        made = await alice.send(await alice.get("/access/tokens"), "Create", renewers="User:bob", lifetime="1h")
        secret = made.command[1]
        module = guarded.clients.security["sasl.jaas.config"].partition(" username")[0]
        login = {**guarded.clients.security, "sasl.jaas.config": f"{module} {' '.join(_quoted(made.command))};"}
        with Kafka(guarded.bootstrap_servers, security=login) as kafka:
            assert kafka.topics() == ["orders"]
        listed = await alice.get("/access/tokens")
        assert [(row["owner"], row["renewers"]) for row in listed.rows()] == [("User:alice", "User:bob")]
        assert secret not in listed.html
        one = await alice.get(listed.soup.select_one("td a")["href"])
        assert "Renewed token" in (await alice.send(one, "Renew")).main
        assert not (await alice.send(one, "Expire now")).rows()


def _quoted(words: list[str]) -> Iterator[str]:
    for word in words:
        name, _, value = word.partition("=")
        yield f'{name}="{value}"'


async def test_unavailable_access_pages_explain_why(console_client: ConsoleClient, guarded: Cluster) -> None:
    assert "This cluster has no authorizer" in (await console_client.get("/access/acls")).main
    assert (
        "Delegation tokens require a connection that is authenticated"
        in (await console_client.get("/access/tokens")).main
    )
    for path in ("users", "quotas"):
        assert (await console_client.get(f"/access/{path}")).status == 200
    async with ConsoleClient(guarded.bootstrap_servers, security=guarded.clients.security) as alice:
        for path in ("acls", "users", "quotas"):
            page = await alice.get(f"/access/{path}")
            assert "The console's user is not authorized" in page.main
            assert not page.soup.select("main .button")
        assert [row["topic"] for row in (await alice.get("/topics")).rows()] == ["orders"]
    async with ConsoleClient(guarded.bootstrap_servers, security=guarded._security(), is_read_only=True) as reader:
        for path in (*PAGES, "acls/new", "users/user?name=alice", "quotas/quota"):
            assert not (await reader.get(f"/access/{path}")).soup.select("form[method=post]")
