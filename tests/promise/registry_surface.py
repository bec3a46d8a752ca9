"""Collect the public interface of the schema registry: its routes, response keys, error codes, seeds and commands."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld
from tests.promise.cluster_surface import TIMEOUT_S, json_documents, json_keys
from tests.promise.requests import call_registry

MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "int"}]}
SEED_FILE = f"""\
schemas:
  money:
    schema: {json.dumps(MONEY)}
  bills-value:
    schema: {{type: record, name: Bill, fields: [{{name: total, type: Money}}]}}
    references: [{{name: Money, subject: money, version: 1}}]
    compatibility: FULL
  place:
    - {{file: place.proto, type: PROTOBUF}}
topics:
  bills:
    records:
      - {{value: {{total: {{cents: 450}}}}}}
"""
STRING = {"schema": '"string"', "schemaType": "AVRO", "metadata": {"properties": {"owner": "shop"}}}
REQUESTS = (
    ("GET /", None),
    ("POST /", {}),
    ("POST /subjects/names/versions?normalize=true", STRING),
    ("POST /subjects/names", STRING),
    ("POST /contexts/.staging/subjects/names/versions", STRING),
    ("GET /contexts", None),
    ("GET /schemas", None),
    ("GET /schemas/types", None),
    ("GET /schemas/ids/2?fetchMaxId=true", None),
    ("GET /schemas/ids/2/schema", None),
    ("GET /schemas/ids/2/subjects", None),
    ("GET /schemas/ids/2/versions", None),
    ("GET /schemas/guids/{guid}", None),
    ("GET /subjects?subjectPrefix=m", None),
    ("GET /subjects?offset=1&limit=1", None),
    ("GET /subjects/names/metadata?key=owner&value=shop", None),
    ("GET /subjects/bills-value/versions", None),
    ("GET /subjects/bills-value/versions/latest", None),
    ("GET /subjects/bills-value/versions/1/schema", None),
    ("GET /subjects/money/versions/1/referencedby", None),
    ("GET /associations/resources/-/bills", None),
    ("POST /compatibility/subjects/money/versions?verbose=true", STRING),
    ("POST /compatibility/subjects/money/versions/1", STRING),
    *(
        (f"{method} /{resource}{subject}", body if method == "PUT" else None)
        for resource, body in (("config", {"compatibility": "NONE"}), ("mode", {"mode": "READONLY"}))
        for subject in ("", "/names")
        for method in ("PUT", "GET", "DELETE")
    ),
    ("GET /config/bills-value", None),
    ("GET /config/money?defaultToGlobal=true", None),
    ("DELETE /subjects/place/versions/1", None),
    ("GET /subjects/place/versions?deleted=true", None),
    ("GET /subjects?deletedOnly=true", None),
    ("DELETE /subjects/names", None),
    ("DELETE /subjects/names?permanent=true", None),
    # Requests that fail:
    ("GET /subjects/missing/versions", None),
    ("GET /subjects/money/versions/9", None),
    ("GET /schemas/ids/99", None),
    ("POST /subjects/money/versions", STRING),
    ("POST /subjects/invalid/versions", {"schema": "{"}),
    ("PUT /config", {"compatibility": "SIDEWAYS"}),
    ("DELETE /subjects/money", None),
    ("DELETE /subjects/bills-value?permanent=true", None),
)
"""They run in this order, after the seed file has been applied."""
COMMANDS = (
    "register prices money.avsc",
    "check prices money.avsc",
    "check prices string.avsc",
    "list",
    "list prices",
    "show prices",
    "compatibility prices --set FULL",
    "delete prices --yes",
)
"""The subcommands of `blumfeld schemas`, in the order in which they run."""


def registry_surface(scratch: str) -> Iterator[str]:
    """Describe the response to each request: the keys of objects, and other values in full."""
    Path(scratch, "place.proto").write_text('syntax = "proto3";\nmessage Place { string city = 1; }\n')
    Path(scratch, "schemas.yaml").write_text(SEED_FILE)
    with Cluster(seed=Path(scratch, "schemas.yaml"), timeout_s=TIMEOUT_S) as cluster:
        yield f"seeded record {cluster.kafka.consume('bills', decode=True)[0].value}"
        yield from (f"SchemaRegistry.{name}" for name in vars(cluster.registry) if not name.startswith("_"))
        url = cluster.registry.url
        guid = call_registry(url, "GET /schemas/ids/1")[1]["guid"]
        for request, body in REQUESTS:
            status, value = call_registry(url, request.format(guid=guid), body)
            if status != 200:
                yield f"{request}: status {status}, error code {value['error_code']}"
            elif keys := list(json_keys(value)):
                yield from (f"{request} returns {key}" for key in keys)
            else:
                yield f"{request} returns {json.dumps(value)}"
        yield from _commands(url, scratch)


def _commands(url: str, scratch: str) -> Iterator[str]:
    Path(scratch, "money.avsc").write_text(json.dumps(MONEY))
    Path(scratch, "string.avsc").write_text('"string"')
    for command in COMMANDS:
        with chdir(scratch):
            done = blumfeld("schemas", *command.split(), "--registry", url, "--json")
        yield f"schemas {command} --json: exit code {done.returncode}"
        for document in json_documents(done.stdout):
            yield from (f"schemas {command} --json: {key}" for key in json_keys(json.loads(document)))
