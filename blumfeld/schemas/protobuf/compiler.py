"""Compilation of a Protobuf file and its imports to descriptors.

A file is .proto text or a base64 `FileDescriptorProto`. Text may spell out a map as a nested message with
`option map_entry = true`, as Java clients do.

Invariants:
- An import is either built in or one of the given references. No file is opened.
- Each compilation has its own descriptor pool, so schemas that define the same names do not affect each other.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool
from google.protobuf.message import DecodeError

from blumfeld.schemas.errors import InvalidSchemaError, in_reference
from blumfeld.schemas.limits import MAX_REFERENCE_DEPTH
from blumfeld.schemas.protobuf.builtin_files import BUILTIN_PATHS, builtin_file
from blumfeld.schemas.protobuf.descriptors import Proto, join, walk_messages
from blumfeld.schemas.protobuf.options import set_option
from blumfeld.schemas.protobuf.parser import ParsedFile, parse_text
from blumfeld.schemas.protobuf.symbols import Symbols
from blumfeld.schemas.protobuf.validation import validate

_FILE_NAME: Final = "default"
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")


@dataclass(frozen=True)
class Compiled:
    """A compiled Protobuf file."""

    descriptor: Proto
    """The `FileDescriptorProto`, with fully qualified type names and custom options."""
    file: Any
    """The Protobuf `FileDescriptor` from which message classes are created.

    It has no custom options. Its descriptor pool holds the imported files.
    """
    messages: dict[str, Proto]
    """The messages of the file and of all its imports, by full name."""
    spellings: dict[tuple[str, str], str]
    """Each type name as it is written in the `.proto` file, by (scope, fully qualified name)."""
    has_explicit_map_entries: bool


def is_serialized(text: str) -> bool:
    """Return whether a Protobuf schema is a base64 descriptor rather than `.proto` text.

    The test is unambiguous, because `.proto` text contains punctuation that base64 does not.
    """
    return _BASE64.fullmatch(text.strip()) is not None


def imports_of(text: str) -> list[str]:
    """Return the paths that a file imports, except the built-in ones. Raises `InvalidSchemaError`."""
    with library_errors():
        return [path for path in _read(text).descriptor.dependency if path not in BUILTIN_PATHS]


def compile_file(text: str, references: Mapping[str, str]) -> Compiled:
    """Compile a Protobuf file and its imports to descriptors.

    Args:
        text: The file's text or base64 descriptor.
        references: The files that it imports directly or indirectly, by import path and in any order.

    Raises:
        InvalidSchemaError: A file is invalid, or an import is missing.
    """
    compilation = _Compilation(references)
    with library_errors():
        parsed = _read(text)
        file = compilation.add(parsed, (_FILE_NAME,))
        # A file may use the options that it defines, so custom options are set after it is in the pool.
        symbols, package = compilation.symbols, parsed.descriptor.package
        for option in parsed.options:
            if option.is_custom:
                scope = join(package, option.scope).removesuffix(".")
                resolve = partial(symbols.resolve, scope=scope, kinds=("extension",), user="an option")
                set_option(option, file.pool, resolve)
    is_explicit = any(option.path == ["map_entry"] for option in parsed.options)
    return Compiled(parsed.descriptor, file, compilation.messages, symbols.spellings, is_explicit)


@contextmanager
def library_errors() -> Iterator[None]:
    """Convert the protobuf library's exceptions for a malformed descriptor to `InvalidSchemaError`."""
    try:
        yield
    except InvalidSchemaError:
        raise
    except (DecodeError, TypeError, ValueError, LookupError, RecursionError) as error:
        reason = str(error).removeprefix("Couldn't build proto file into descriptor pool: ")
        raise InvalidSchemaError(f"Invalid Protobuf file: {reason[:500]}") from None


class _Compilation:
    def __init__(self, references: Mapping[str, str]) -> None:
        self._references = references
        self._pool = descriptor_pool.DescriptorPool()
        self._added: set[str] = set()
        self.symbols = Symbols()
        self.messages: dict[str, Proto] = {}

    def add(self, parsed: ParsedFile, chain: tuple[str, ...]) -> Any:
        """Add a Protobuf file and its imports to the descriptor pool.

        `chain` holds the paths of the files that import this file, followed by the file's own path.
        """
        file = parsed.descriptor
        file.name = chain[-1]
        if len(set(file.dependency)) < len(file.dependency):
            raise InvalidSchemaError("The file imports the same path twice.")
        for path in file.dependency:
            if path not in self._added:
                self._import(path, chain)
        for option in parsed.options:
            if not option.is_custom:
                set_option(option, self._pool, str)
        self.symbols.link(file)
        validate(file)
        self._pool.AddSerializedFile(file.SerializeToString())
        self._added.add(file.name)
        self.messages.update(walk_messages(file))
        return self._pool.FindFileByName(file.name)

    def _import(self, path: str, chain: tuple[str, ...]) -> None:
        if path in chain:
            raise InvalidSchemaError(f"The import {path[:200]!r} is circular.")
        # The library depends on the exact definitions in google/protobuf; a reference may replace the other built-ins.
        if path in BUILTIN_PATHS and (path.startswith("google/protobuf/") or path not in self._references):
            source = builtin_file(path)
        elif path not in self._references:
            raise InvalidSchemaError(f"The import {path[:200]!r} was not found. Add a reference with that name.")
        elif len(chain) > MAX_REFERENCE_DEPTH:
            raise InvalidSchemaError(f"The imports exceed the limit of {MAX_REFERENCE_DEPTH} levels.")
        else:
            source = self._references[path]
        with in_reference(path), library_errors():
            self.add(_read(source) if isinstance(source, str) else ParsedFile(source, []), (*chain, path))


def _read(text: str) -> ParsedFile:
    if not is_serialized(text):
        return parse_text(text)
    try:
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text))
    except (DecodeError, ValueError):
        raise InvalidSchemaError("The schema is neither Protobuf text nor a base64 FileDescriptorProto.") from None
    file.ClearField("source_code_info")
    return ParsedFile(file, [])
