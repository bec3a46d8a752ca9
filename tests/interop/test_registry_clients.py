"""Tests that both JavaScript registry clients and franz-go's `sr` work with the registry and with `Serde`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet

from blumfeld.schemas.protobuf.compiler import compile_file
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.schemas.serde import Serde
from blumfeld.testing import unique_name
from tests.interop.node import MODULES, require_packages
from tests.schemas.registry_fixture import registry_fixture  # noqa: F401
from tests.schemas.samples import ORDERS, SAMPLES, Sample

PROGRAMS = Path(__file__).parent / "registry_clients"

pytestmark = [pytest.mark.full, pytest.mark.interop]


@pytest.fixture(scope="module", params=["confluent.js", "kafkajs.js", "franz-go"])
def program(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[list[Any], dict]:
    """The command and the environment of a client program."""
    if request.param.endswith(".js"):
        modules = require_packages(PROGRAMS, MODULES.with_name("blumfeld-node-registry"))
        return ["node", PROGRAMS / request.param], {**os.environ, "NODE_PATH": str(modules)}
    if shutil.which("go") is None:
        pytest.skip("needs Go: no `go` on the path")
    fetched = subprocess.run(["go", "mod", "download"], cwd=PROGRAMS, capture_output=True, text=True, check=False)
    if fetched.returncode:
        pytest.skip(f"needs Go modules, which could not be fetched: {fetched.stderr[-300:]}")
    binary = tmp_path_factory.mktemp("go") / "client"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", binary, "."], cwd=PROGRAMS, check=True)
    return [binary], dict(os.environ)


def descriptor_set(sample: Sample, text: str) -> str:
    """Return a base64 `FileDescriptorSet`, as generated code contains it."""
    files = [compile_file(sample.reference, {}), compile_file(text, {sample.reference_name: sample.reference})]
    descriptors = FileDescriptorSet(file=[file.descriptor for file in files])
    for file, name in zip(descriptors.file, (sample.reference_name, "order.proto"), strict=True):
        file.name = name
        for field in (field for message in file.message_type for field in message.field):
            field.json_name = field.name
    return b64encode(descriptors.SerializeToString()).decode()


@pytest.mark.parametrize("sample", SAMPLES.values(), ids=SAMPLES)
def test_references_and_evolution(program: tuple[list[Any], dict], registry: RegistryClient, sample: Sample):
    topic, serde = unique_name("orders"), Serde(registry)

    def run(**job: Any) -> Any:
        text = json.dumps({"url": registry.url, "topic": topic, "type": sample.schema_type, **job})
        done = subprocess.run(program[0], env=program[1], input=text, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    theirs = run(
        reference=sample.reference,
        references=sample.references(topic),
        versions=sample.versions,
        descriptors=[descriptor_set(sample, text) for text in sample.versions if sample.schema_type == "PROTOBUF"],
        values=ORDERS,
    )
    encoders = [serde.encoder(f"{topic}-value", version) for version in registry.versions(f"{topic}-value")]
    assert [len(encoder.schema.references) for encoder in encoders] == [1, 1]
    decoded = [serde.decode(b64decode(record)) for record in theirs]
    assert [item.schema.id for item in decoded] == [encoder.schema.id for encoder in encoders]
    assert [item.value for item in decoded] == [*ORDERS]
    ours = [b64encode(encoder.encode(order)).decode() for encoder, order in zip(encoders, ORDERS, strict=True)]
    assert run(records=theirs + ours) == [*ORDERS, *ORDERS]
