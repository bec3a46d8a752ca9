"""The `ProtobufSchema` class, which parses Protobuf schemas and checks their compatibility."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping
from typing import Any, Self

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.protobuf.compatibility import compare
from blumfeld.schemas.protobuf.compiler import compile_file, is_serialized, library_errors
from blumfeld.schemas.protobuf.descriptors import Proto
from blumfeld.schemas.protobuf.printer import print_file
from blumfeld.schemas.schema import Schema


class ProtobufSchema(Schema):
    """A proto2 or proto3 file."""

    schema_type = "PROTOBUF"

    def __init__(self, text: str, references: Mapping[str, str], *, normalize: bool = False) -> None:
        if not text.strip():
            raise InvalidSchemaError("The schema is empty.")
        compiled = compile_file(text, references)
        if compiled.descriptor.syntax == "editions":
            raise InvalidSchemaError('Protobuf editions are not supported. Use syntax = "proto2" or "proto3".')
        with library_errors():
            self.text = print_file(compiled, normalize=normalize)
        if self.text != text:
            # Only the text is stored, so it must compile, and the descriptor must depend on it alone.
            compiled = compile_file(self.text, references)
            if is_serialized(text):  # a descriptor may spell a default value differently
                self.text = print_file(compiled, normalize=normalize)
        self._compiled = compiled

    @property
    def descriptor(self) -> Proto:
        """The `FileDescriptorProto`. Callers must not modify it."""
        return self._compiled.descriptor

    @property
    def file(self) -> Any:
        """The schema's `FileDescriptor`. Its descriptor pool holds only this file and its imports."""
        return self._compiled.file

    def render(self, format_name: str | None = None) -> str:
        if format_name == "serialized":
            return base64.b64encode(self._compiled.loadable().SerializeToString(deterministic=True)).decode()
        return self.text

    def _compare(self, writer: Self) -> Iterable[str]:
        return compare(self._compiled, writer._compiled)
