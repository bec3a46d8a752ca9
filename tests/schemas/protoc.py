"""Runs protoc, the reference for the tests of the Protobuf parser and printer."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.type import date_pb2
from grpc_tools import protoc

from blumfeld.schemas.protobuf.descriptors import json_name, walk_messages

INCLUDES = [Path(grpc_tools.__file__).parent / "_proto", Path(date_pb2.__file__).parents[2]]


def run_protoc(directory: Path, text: str) -> list[Any] | None:
    """Return the descriptors of a file's imports and then its own, or None if protoc rejects the file."""
    (directory / "default").write_text(text, encoding="utf-8")
    includes = [f"-I{path}" for path in (directory, *INCLUDES)]
    output = directory / "set"
    if protoc.main(["protoc", *includes, "--include_imports", "--retain_options", f"-o{output}", "default"]):
        return None
    return list(descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file)


def comparable(descriptor: Any, files: list[Any]) -> str:
    """Return a descriptor as text, with the custom options of `files` decoded and without redundant attributes."""
    pool = descriptor_pool.DescriptorPool()
    if not any(file.name == descriptor_pb2.DESCRIPTOR.name for file in files):
        pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
    for file in files:
        pool.Add(file)
    file_class = message_factory.GetMessageClass(pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto"))
    file = file_class.FromString(descriptor.SerializeToString())
    for owner in (file, *dict(walk_messages(file)).values()):
        for field in (*getattr(owner, "field", ()), *owner.extension):
            if field.json_name == json_name(field.name):
                field.ClearField("json_name")
    for method in (method for service in file.service for method in service.method):
        method.options.SetInParent()
    return str(file)
