"""Compilation of a Protobuf file and its imports to descriptors.

A file is .proto text or a base64 `FileDescriptorProto`. Text may spell out a map as a nested message with
`option map_entry = true`, as Java clients do.

Invariants:
- An import is looked up among the built-in files and the given references. No file is opened.
- Every type must be defined. Options need no definition, so an import that provides no type may be missing.
- Each compilation has its own descriptor pool, so schemas that define the same names do not affect each other.
"""

from __future__ import annotations

import base64
import re
from collections import Counter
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
from blumfeld.schemas.protobuf.descriptors import Proto, join, json_name, walk_messages
from blumfeld.schemas.protobuf.options import Option, set_option
from blumfeld.schemas.protobuf.parser import ParsedFile, parse_text
from blumfeld.schemas.protobuf.symbols import Symbols
from blumfeld.schemas.protobuf.validation import validate

_FILE_NAME: Final = "default"
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")
_META_PATH: Final = "confluent/meta.proto"
_META_OPTION: Final = re.compile(r"\(\.?confluent\.(file|message|field|enum|enum_value)_meta\)")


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
    undefined_options: dict[int, list[Option]]
    """The options that have no definition, by the `id` of the part of `descriptor` that they belong to."""
    missing_imports: list[str]

    def loadable(self) -> Proto:
        """Return a copy of `descriptor` that a client's Protobuf library accepts."""
        return _loadable(self.descriptor, self.missing_imports)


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
    with library_errors():
        compiled = _Compilation(references).compile(_read(text))
        undefined = (option for options in compiled.undefined_options.values() for option in options)
        if any(_META_OPTION.match(option.name) for option in undefined):
            # Kafka Connect omits this import. It is added, so that the options also reach clients in a descriptor.
            parsed = _read(text)
            if _META_PATH not in parsed.descriptor.dependency:
                parsed.descriptor.dependency.append(_META_PATH)
                return _Compilation(references).compile(parsed)
    return compiled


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
        self._symbols = Symbols()
        self._messages: dict[str, Proto] = {}

    def compile(self, parsed: ParsedFile) -> Compiled:
        symbols, descriptor = self._symbols, parsed.descriptor
        undefined: dict[int, list[Option]] = {}
        # A file may use the options that it defines, so custom options are set after it is in the pool.
        for option in self._add(parsed, (_FILE_NAME,)):
            scope = join(descriptor.package, option.scope).removesuffix(".")
            if not set_option(option, self._pool, partial(symbols.resolve, scope=scope, kinds=("extension",))):
                undefined.setdefault(id(option.owner), []).append(option)
        file = self._pool.FindFileByName(_FILE_NAME)
        is_explicit = any(option.path == ["map_entry"] for option in parsed.options)
        missing = symbols.missing_imports
        return Compiled(descriptor, file, self._messages, symbols.spellings, is_explicit, undefined, missing)

    def _add(self, parsed: ParsedFile, chain: tuple[str, ...]) -> list[Option]:
        """Add a Protobuf file and its imports to the descriptor pool, and return its custom and unknown options.

        `chain` holds the paths of the files that import this file, followed by the file's own path.
        """
        file = parsed.descriptor
        file.name = chain[-1]
        if len(set(file.dependency)) < len(file.dependency):
            raise InvalidSchemaError("The file imports the same path twice.")
        for path in file.dependency:
            if path not in self._added:
                self._import(path, chain)
        remaining = [option for option in parsed.options if option.is_custom or not set_option(option, self._pool, str)]
        self._symbols.link(file)
        validate(file)
        missing = [path for path in file.dependency if path not in self._added]
        self._pool.AddSerializedFile(_loadable(file, missing).SerializeToString())
        self._added.add(file.name)
        self._messages.update(walk_messages(file))
        return remaining

    def _import(self, path: str, chain: tuple[str, ...]) -> None:
        if path in chain:
            raise InvalidSchemaError(f"The import {path[:200]!r} is circular.")
        # The library depends on the exact definitions in google/protobuf; a reference may replace the other built-ins.
        if path in BUILTIN_PATHS and (path.startswith("google/protobuf/") or path not in self._references):
            source = builtin_file(path)
        elif path not in self._references:
            self._symbols.missing_imports.append(path)
            return
        elif len(chain) > MAX_REFERENCE_DEPTH:
            raise InvalidSchemaError(f"The imports exceed the limit of {MAX_REFERENCE_DEPTH} levels.")
        else:
            source = self._references[path]
        with in_reference(path), library_errors():
            self._add(_read(source) if isinstance(source, str) else ParsedFile(source, []), (*chain, path))


def _loadable(original: Proto, missing_imports: list[str]) -> Proto:
    """Copy a file's descriptor without the missing imports and ambiguous JSON names that descriptor pools reject."""
    file = descriptor_pb2.FileDescriptorProto()
    file.CopyFrom(original)
    if missing := set(missing_imports):
        kept = [index for index, path in enumerate(original.dependency) if path not in missing]
        positions = {index: position for position, index in enumerate(kept)}
        file.dependency[:] = [original.dependency[index] for index in kept]
        for indexes in (file.public_dependency, file.weak_dependency):
            indexes[:] = [positions[index] for index in indexes if index in positions]
    for _, message in walk_messages(file):
        names = [(field, field.json_name or json_name(field.name)) for field in message.field]
        uses = Counter(name for field, in_json in names for name in {field.name, in_json})
        for field, in_json in names:
            if uses[in_json] > 1 and in_json != field.name:
                field.json_name = field.name
    return file


def _read(text: str) -> ParsedFile:
    if not is_serialized(text):
        return parse_text(text)
    try:
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text))
    except (DecodeError, ValueError):
        raise InvalidSchemaError("The schema is neither Protobuf text nor a base64 FileDescriptorProto.") from None
    file.ClearField("source_code_info")
    return ParsedFile(file, [])
