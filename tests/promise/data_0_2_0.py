"""Data directories written by commit 633ba604 (version 0.2.0, data format 6), with what that release added.

The archive holds three clusters: `one` broker, `three` brokers, and one broker that was `killed`. Each has saved
settings, a stray log, and a schema registry with Avro, Protobuf and JSON schemas, references and deleted versions.

`python -m tests.promise.data_0_2_0 write ARCHIVE` creates the archive and must run with the release's own code.
`read DIRECTORY` opens one cluster twice, restores its stray log, and prints the results as JSON.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient, ConfigResource

from blumfeld.testing import Cluster
from tests.promise.archives import new_cluster, write_archive
from tests.promise.data_0_1_0 import INFINITE_RETENTION, TIME_MS, topic_contents
from tests.promise.requests import call_registry

FIRST_PORTS = {"one": 11_700, "three": 11_800, "killed": 11_900}
TIMEOUT_S = 60
PROFILE = "durable"
SAVED_SETTINGS = {"log.retention.ms": "-1", "num.partitions": "2", "log.index.size.max.bytes": "4096"}
SET_BY_PROFILE = "min.insync.replicas"
STRAY_VALUES = ["first", "second", "third"]

MONEY = {"type": "record", "name": "Money", "doc": "Beträge in €", "fields": [{"name": "cents", "type": "long"}]}
BILL = {"type": "record", "name": "Bill", "fields": [{"name": "total", "type": "Money"}]}
BILL_WITH_NOTE = {**BILL, "fields": [*BILL["fields"], {"name": "note", "type": ["null", "string"], "default": None}]}
PLACE = 'syntax = "proto3";\npackage shop;\n\n// Where a parcel goes.\nmessage Place { string city = 1; }\n'
PARCEL = """\
syntax = "proto3";
package shop;
import "place.proto";

message Parcel {
  Place to = 1;
  repeated string items = 2;
  map<string, int32> grams = 3;
  oneof payment { string card = 4; bool cash = 5; }
}
"""
PERSON = {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}
REVIEW = {"type": "object", "properties": {"by": {"$ref": "person.json"}, "stars": {"type": "number", "maximum": 5.0}}}
SCHEMAS = (
    ("money", "AVRO", MONEY, None),
    ("bills-value", "AVRO", BILL, ("Money", "money")),
    ("bills-value", "AVRO", BILL_WITH_NOTE, ("Money", "money")),
    ("place", "PROTOBUF", PLACE, None),
    ("parcels-value", "PROTOBUF", PARCEL, ("place.proto", "place")),
    ("person", "JSON", PERSON, None),
    ("reviews-value", "JSON", REVIEW, ("person.json", "person")),
    (":.staging:money", "AVRO", MONEY, None),
    ("removed", "AVRO", '"boolean"', None),
)
"""The subject, type and schema of each version, and the name and subject of its reference."""
VALUES = {
    "bills": {"total": {"cents": 450}},
    "parcels": {"to": {"city": "Zürich"}, "items": ["tea"], "grams": {"tea": 250}, "card": "visa"},
    "reviews": {"by": {"name": "Ada"}, "stars": 4.5},
}


def contents(cluster: Cluster, directory: Path) -> dict[str, Any]:
    """Return the schemas, records, settings and stray logs without changing them."""

    def get(path: str) -> Any:
        status, value = call_registry(cluster.registry.url, f"GET {path}")
        assert status == 200, (path, value)
        return value

    def only(entry: dict[str, Any], *keys: str) -> dict[str, Any]:  # A later release may add keys.
        return {key: entry.get(key) for key in keys}

    content = ("guid", "schemaType", "schema", "references")
    versions = get("/schemas?deleted=true")
    admin, broker = AdminClient(cluster.clients.confluent), ConfigResource("broker", "1")
    configs = admin.describe_configs([broker])[broker].result(TIMEOUT_S)
    return {
        "versions": [only(entry, "subject", "version", "id", *content) for entry in versions],
        "by ID": [only(get(f"/schemas/ids/{v['id']}?subject={v['subject']}"), *content) for v in versions],
        "by GUID": [only(get(f"/schemas/guids/{v['guid']}"), *content) for v in versions],
        "not deleted": [[entry["subject"], entry["version"]] for entry in get("/schemas")],
        "compatibility": [get(path)["compatibilityLevel"] for path in ("/config", "/config/bills-value")],
        "mode": get("/mode/place")["mode"],
        "topics": {topic: topic_contents(cluster.kafka, topic) for topic in VALUES},
        "decoded": {topic: [record.value for record in cluster.kafka.consume(topic, decode=True)] for topic in VALUES},
        "settings": {name: configs[name].value for name in (*SAVED_SETTINGS, SET_BY_PROFILE)},
        "stray logs": stray_files(directory),
    }


def stray_files(directory: Path) -> dict[str, str]:
    """Return the digest of each file in a cluster's stray logs."""
    return {
        file.relative_to(directory).as_posix(): hashlib.sha256(file.read_bytes()).hexdigest()
        for file in directory.glob("*/*-stray/*")
    }


def _write_schemas(cluster: Cluster) -> None:
    for subject, schema_type, schema, reference in SCHEMAS:
        references = [{"name": reference[0], "subject": reference[1], "version": 1}] if reference else []
        cluster.registry.register(subject, schema, schema_type, references=references)
    for topic, value in VALUES.items():
        cluster.kafka.topic(topic, partitions=1, config=INFINITE_RETENTION)
        cluster.kafka.produce(topic, cluster.registry.encode(f"{topic}-value", value, version=1), timestamp=TIME_MS)
    cluster.registry.delete_subject("removed")  # It has the highest ID, which must not be assigned again.
    cluster.registry.set_compatibility("FORWARD")
    cluster.registry.set_compatibility("FULL_TRANSITIVE", "bills-value")
    for request, body in (("DELETE /subjects/bills-value/versions/1", None), ("PUT /mode/place", {"mode": "READONLY"})):
        assert call_registry(cluster.registry.url, request, body)[0] == 200


def _add_foreign_log(log_directory: Path) -> None:
    """Copy in a partition of another cluster. The next start renames it to a stray log."""
    with tempfile.TemporaryDirectory() as other:
        with Cluster(data=other, config={"log.index.size.max.bytes": "4096"}) as cluster:
            cluster.kafka.produce(cluster.kafka.topic("lost", config=INFINITE_RETENTION), *STRAY_VALUES)
        shutil.copytree(Path(other, "1", "lost-0"), log_directory / "lost-0")


def _open(directory: Path) -> Cluster:
    return Cluster(len(list(directory.glob("*/meta.properties"))), data=directory, registry=True, timeout_s=TIMEOUT_S)


def write_cluster(directory: Path, kind: str) -> dict[str, Any]:
    with new_cluster(directory, kind, FIRST_PORTS[kind], profile=PROFILE, config=SAVED_SETTINGS):
        pass
    _add_foreign_log(directory / "1")
    with _open(directory) as cluster:
        _write_schemas(cluster)
        stored = contents(cluster, directory)
        if kind == "killed":
            cluster.broker.kill()
    return stored


def write(archive: str) -> None:
    """Create the archive."""
    write_archive(archive, FIRST_PORTS, write_cluster)


def read(directory: str) -> None:
    """Print the contents after two starts, the ID of a new schema, and the records of the restored stray log."""
    results: dict[str, Any] = {"contents": []}
    for _ in range(2):
        with _open(Path(directory)) as cluster:
            results["contents"].append(contents(cluster, Path(directory)))
    recover = [sys.executable, "-m", "blumfeld", "recover", "strays", "--data", directory, "--execute"]
    subprocess.run(recover, stdout=sys.stderr, timeout=TIMEOUT_S, check=True)
    with _open(Path(directory)) as cluster:
        results["next ID"] = cluster.registry.register("new", '"string"')
        results["restored"] = [record.value.decode() for record in cluster.kafka.consume("lost")]
    print(json.dumps(results))


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
