"""Tests how commands find the schema registry that a cluster advertises."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from blumfeld.cli.registry_discovery import UnusableRegistry, resolve_url
from blumfeld.testing import Cluster
from tests.cli.discovery import discover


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
