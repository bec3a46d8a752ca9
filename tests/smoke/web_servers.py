"""Tests of the console and the schema registry, which run with old versions of Starlette, uvicorn and Jinja2."""

import json
import re
import subprocess
import sys
import time
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

import pytest

TIMEOUT_S = 90
SEED = """
schemas:
  orders-value:
    schema: {type: record, name: Order, fields: [{name: item, type: string}]}
topics:
  orders:
    records:
      - {value: {item: green tea}}
"""
BROWSER = build_opener(ProxyHandler({}), HTTPCookieProcessor())


def load(url, body=None, headers=None):
    with BROWSER.open(Request(url, body, headers or {}), timeout=TIMEOUT_S) as response:
        return response.read().decode()


def status_of_failure(url, body=None, headers=None):
    with pytest.raises(HTTPError) as failure:
        load(url, body, headers)
    failure.value.close()
    return failure.value.code


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Run a broker with both servers, yield the ready file's content, and check that they stop cleanly."""
    directory = tmp_path_factory.mktemp("servers")
    (directory / "seed.yaml").write_text(SEED)
    ready = directory / "ready.json"
    ports = ("--port", "0", "--console", "0", "--registry", "0")
    command = [sys.executable, "-m", "blumfeld", "up", *ports, "--seed", "seed.yaml", "--ready-file", ready]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([*command, "--stop-with-stdin"], cwd=directory, text=True, **pipes) as process:
        deadline = time.monotonic() + TIMEOUT_S
        while not ready.exists():
            assert process.poll() is None, process.stdout.read()
            assert time.monotonic() < deadline, "timed out"
            time.sleep(0.05)
        yield json.loads(ready.read_text())
        output, _ = process.communicate(timeout=TIMEOUT_S)
    assert (process.returncode, "Traceback" in output) == (0, False), output


def test_the_console_serves_the_pages_of_its_menu_and_their_files(servers):
    links = set(re.findall(r'(?:href|src)="(/[^"]*)"', load(f"{servers['console']}/topics")))
    assert {"/brokers", "/groups"} <= links
    assert any(link.startswith("/static/") for link in links)
    for link in links:
        assert load(servers["console"] + link.replace("&amp;", "&"))
    assert status_of_failure(f"{servers['console']}/static/missing.css") == 404


def test_the_console_decodes_and_exports_records(servers):
    assert "green tea" in load(f"{servers['console']}/topics/orders/messages")
    [line] = load(f"{servers['console']}/topics/orders/messages/download?format=jsonl&all=1").splitlines()
    assert json.loads(line)["offset"] == 0


def test_the_console_accepts_a_form_only_from_its_own_pages(servers):
    url = f"{servers['console']}/new-topic"
    token = re.search(r'name="token" value="([^"]+)"', load(url))[1]
    form = urlencode({"token": token, "name": "created"}).encode()
    assert status_of_failure(url, form, {"Origin": "http://other.example"}) == 403
    assert "<h1>created" in load(url, form, {"Origin": servers["console"]})


def test_the_registry_stores_and_rejects_schemas(servers):
    url, headers = f"{servers['registry']}/subjects/names/versions", {"Content-Type": "application/json"}
    registered = json.loads(load(url, json.dumps({"schema": '"string"'}).encode(), headers))
    assert json.loads(load(f"{url}/latest"))["id"] == registered["id"]
    assert status_of_failure(url, json.dumps({"schema": '"int"'}).encode(), headers) == 409
    assert status_of_failure(f"{url}/2") == 404
