"""Tests how commands find the schema registry that a cluster advertises."""

from __future__ import annotations

import json
import sys
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from blumfeld.cli.registry.registry_discovery import UnusableRegistry, resolve_url
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing import Cluster
from tests.cli.discovery import discover
from tests.cli.shell import blumfeld, in_terminal


@pytest.mark.parametrize(
    ("advertised", "broker", "expected"),
    [
        ("http://127.0.0.1:8081", "kafka", "http://127.0.0.1:8081"),
        ("http://0.0.0.0:8081", "kafka", "http://kafka:8081"),
        ("https://[::]:8081", "::1", "https://[::1]:8081"),
        ("http://ada:secret@registry/api", "kafka", "http://registry/api"),
    ],
)
def test_resolve_url(advertised, broker, expected):
    assert resolve_url(advertised, broker) == expected


@pytest.mark.parametrize("advertised", ["registry:8081", "file:///a", "http://a:x", "http://a/,http://b", "http://["])
def test_an_invalid_url_is_refused(advertised):
    with pytest.raises(UnusableRegistry, match="not one HTTP URL"):
        resolve_url(advertised, "kafka")


@pytest.mark.parametrize("advertised", ["http://a/$(id)", "http://a;id", "http://a/ --raw", "http://a/b@c"])
def test_a_url_that_is_not_one_word_in_a_hint_is_refused(advertised):
    with pytest.raises(UnusableRegistry, match="not one HTTP URL"):
        resolve_url(advertised, "kafka")


def test_a_cluster_without_a_registry(kafka_broker):
    assert discover(kafka_broker.bootstrap_servers) is None


@pytest.mark.slow
def test_only_the_registry_of_this_cluster_is_used_and_it_gets_no_credentials(monkeypatch):
    monkeypatch.setenv("SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO", "ada:secret")
    response, authorizations = {}, set()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            authorizations.add(self.headers["Authorization"])
            self.send_response(response.get("error_code", 200))
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        with Cluster(config={"blumfeld.registry.url": f"http://0.0.0.0:{server.server_port}"}) as cluster:
            servers, topic = cluster.bootstrap_servers, cluster.kafka.topic()
            cluster_id = cluster.kafka._run(cluster.kafka._cluster.metadata([])).cluster_id
            own = {"scope": {"clusters": {"kafka-cluster": cluster_id}}}
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            try:
                response = own
                assert discover(servers).url == url
                assert not discover(servers).create_client().has_credentials
                for other, message in (
                    ({}, "not the registry of this cluster"),
                    ({"scope": {"clusters": {"kafka-cluster": "other"}}}, "not the registry of this cluster"),
                    (own | {"topic": {"name": topic, "id": "other"}}, "not the registry of this cluster"),
                    (own | {"topic": {"name": "missing", "id": "other"}}, "not the registry of this cluster"),
                    ({"error_code": 401}, f"requires a password. Use --registry {url}"),
                ):
                    response = other
                    with pytest.raises(UnusableRegistry, match=message):
                        discover(servers)
            finally:
                server.shutdown()
    assert authorizations == {None}


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs pseudo-terminals")
def test_commands_after_up_with_a_registry(tmp_path):
    schema = tmp_path / "order.avsc"
    schema.write_text('{"type": "record", "name": "Order", "fields": [{"name": "amount", "type": "int"}]}')
    arguments = ["up", "--port", "0", "--registry", "0"]
    process = BrokerProcess(arguments, ready_file=str(tmp_path / "ready.json"), log_file=str(tmp_path / "log"))
    process.start()
    try:
        ready = process.wait_ready(120)
        run = partial(blumfeld, bootstrap=ready.bootstrap_servers)
        values = [json.dumps({"amount": amount}) for amount in (300, 200, *range(30))]
        assert run("produce", "orders", "--value-schema", str(schema), *values).returncode == 0
        search = ("consume", "orders", "--tail", "1", "--where", ".amount > 100")
        with in_terminal(*search, bootstrap=ready.bootstrap_servers) as terminal:
            assert (terminal.wait(), terminal.text) == (0, '{"amount": 200}\n')

        done = run(*search)
        hint, warning = done.stderr.splitlines()
        assert (done.returncode, done.stdout) == (0, "")
        assert hint.endswith(f"--registry {ready.registry}")
        assert "could not decode 32 records" in warning

        assert (
            f"sent unencoded. To encode them, add --registry {ready.registry}" in run("produce", "orders", "x").stderr
        )
        assert run("consume", "orders", "--tail", "2").stdout == "\0\0\0\0\1:\nx\n"
        # In `orders`, only the subject reveals the schema. In `copy`, only the first record does.
        run("produce", "orders", '{"amount": 1}')
        run("produce", "copy", "--json", stdin=run("consume", "orders", "--tail", "3", "--json").stdout)
        for arguments, expected in (
            (("orders", "--tail", "1"), '(no schema) {"amount": 1}\n'),
            (("copy", "--from-start"), '{"amount": 29}\n(no schema) x\n(no schema) {"amount": 1}\n'),
        ):
            with in_terminal("consume", *arguments, bootstrap=ready.bootstrap_servers) as terminal:
                assert (terminal.wait(), terminal.text) == (0, expected)
        assert run("produce", "plain", "x").stderr == "Produced 1 record to plain\n"
    finally:
        process.stop()
