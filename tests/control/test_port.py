"""Tests HTTP handling and access control on the control port."""

from __future__ import annotations

import json
import os
import socket
import stat
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from blumfeld.control.client import Control, ControlRefused
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing import Cluster


def said(cluster: Cluster, request: str) -> tuple[int, dict[str, object]]:
    """Send a raw HTTP request, in which `|` stands for CRLF, and return the status and the JSON body."""
    place = urlsplit(cluster.control().url)
    assert place.port
    with socket.create_connection(("127.0.0.1", place.port), 10) as connection:
        connection.sendall(request.replace("|", "\r\n").encode())
        with connection.makefile("rb") as answer:
            status = int(answer.readline().split()[1])
            while answer.readline().strip():
                pass
            return status, json.load(answer)


LOCAL = "Host: localhost:1|"


@pytest.mark.parametrize(
    ("request_text", "status", "words"),
    [
        (f"GET / HTTP/1.1|{LOCAL}|", 200, "openapi"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Content-Length: 2||{{}}", 200, "openapi"),
        (f"GET / HTTP/1.1|{LOCAL}Origin: http://elsewhere||", 403, "do not come from a browser"),
        (f"GET / HTTP/1.1|{LOCAL}Sec-Fetch-Site: none||", 403, "do not come from a browser"),
        ("GET / HTTP/1.1|Host: example.org||", 403, "do not come from a browser"),
        ("GET / HTTP/1.1||", 403, "do not come from a browser"),
        (f"GET /requests?api=produse HTTP/1.1|{LOCAL}|", 400, "did you mean PRODUCE"),
        (f"POST /faults/add?delay=1&times=0 HTTP/1.1|{LOCAL}|", 400, "at least 1"),
        (f"POST /faults/add?delay=soon HTTP/1.1|{LOCAL}|", 400, "of type number, got 'soon'"),
        (f"PUT /openapi HTTP/1.1|{LOCAL}|", 405, "POST /openapi"),
        (f"POST /opnapi HTTP/1.1|{LOCAL}|", 404, "unknown endpoint 'opnapi'; try openapi"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Content-Length: 8||{{'a': 1}}", 400, "not valid JSON"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Content-Length: 2||[]", 400, "a JSON object"),
        (f'POST /openapi HTTP/1.1|{LOCAL}Content-Length: 8||{{"a": 1}}', 400, "unknown argument 'a'"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Content-Length: -1||", 413, "at most"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Content-Length: 99999999||", 413, "at most"),
        (f"POST /openapi HTTP/1.1|{LOCAL}Transfer-Encoding: chunked||", 411, "Content-Length"),
        ("nonsense||", 400, "HTTP/1.1"),
        ("GET / HTTP/1.1|X: " + "x" * 20_000, 431, "exceed the limit"),
    ],
)
def test_http_requests_get_the_expected_status_and_body(
    kafka_broker: Cluster, request_text: str, status: int, words: str
) -> None:
    found, answer = said(kafka_broker, request_text)
    assert (found, words in json.dumps(answer)) == (status, True), answer


def test_every_endpoint_is_described_in_openapi(kafka_broker: Cluster) -> None:
    url = kafka_broker.control(1).url
    assert url is not None
    with urlopen(url) as answer:
        paths = json.load(answer)["paths"]
    assert paths["/openapi"]["get"]["summary"] == "Return this OpenAPI description of the control port."
    assert [each["name"] for each in paths["/requests"]["get"]["parameters"]] == ["client_id", "api", "topic", "last"]
    assert f"control port  {url}" in kafka_broker.logs
    assert all(operation["summary"] for path in paths.values() for operation in path.values())


@pytest.mark.slow
def test_control_port_of_a_secured_broker_requires_the_secret(tmp_path: Path) -> None:
    ready = tmp_path / "ready"
    arguments = ["up", "--port", "0", "--profile", "test", "--user", "alice:secret"]
    process = BrokerProcess(arguments, ready_file=str(ready), log_file=str(tmp_path / "log"))
    process.start()
    try:
        url = process.wait_ready(60).control["1"]
        assert stat.S_IMODE(os.stat(ready).st_mode) == 0o600
        assert Control(url).ask("verbs")["openapi"]
        with pytest.raises(ControlRefused, match="has no inter-broker credentials"):
            Control(url).ask("wait/assigned", group="kitchen")
        with pytest.raises(ControlRefused, match="must start with the secret"):
            Control(url.rpartition("/")[0]).ask("verbs")
    finally:
        process.stop()


@pytest.mark.slow
def test_a_cluster_can_disable_its_control_port() -> None:
    with (
        Cluster(profile="dev", config={"blumfeld.control.port": -1}) as cluster,
        pytest.raises(ControlRefused, match="has no control port"),
    ):
        cluster.control().ask("verbs")


def test_earlier_endpoint_names_keep_working(kafka):
    cluster = kafka.cluster
    for control in cluster.control(), Control(cluster.control_url):
        paths = control.call("openapi")["paths"]
        assert control.call("verbs")["paths"] == paths
        assert control.call("troubles") == control.call("cluster-faults") == []
        assert control.call("troubles/end") == control.call("cluster-faults/remove") == []
        assert control.call("requests/forget") == control.call("requests/clear")
        assert paths["/troubles"]["get"]["deprecated"]
        assert "deprecated" not in paths["/cluster-faults"]["get"]
