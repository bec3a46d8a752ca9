"""Generates the typed source that replaces the most frequent message modules in a compiled wheel.

mypyc cannot make a native class from a declaration, which has a metaclass and nested classes. The generated module has
one flat class for each struct, under the same names, and one function per struct and direction for all versions.
`native_wire.py` reads and writes the primitive values. The generated source is never checked in.

Invariants:
- A generated class behaves like the declared one, except that it checks the types of its fields on assignment.
- A declaration that uses a feature which the generator lacks fails the build.
- The generator needs only the standard library, and the generated code needs no package at run time.
"""

from __future__ import annotations

import sys
from pathlib import Path
from types import ModuleType
from typing import Final

from blumfeld.protocol.compile import Source
from blumfeld.protocol.fields import NO_VERSIONS, Field, VersionRange
from blumfeld.protocol.schema import Message, Record, Request, Response, Struct

MODULES: Final = (
    "fetch",
    "header",
    "offset_commit",
    "offset_commit_record",
    "produce",
    "share_acknowledge",
    "share_fetch",
)
"""The modules of `messages/` that are replaced."""

_PROTOCOL: Final = Path(__file__).parent
_FIXED: Final = {
    "Bool": ("bool", "boolean", 1),
    "Int8": ("int", "int8", 1),
    "Int16": ("int", "int16", 2),
    "Int32": ("int", "int32", 4),
    "Int64": ("int", "int64", 8),
    "Uuid": ("bytes", "uuid", 16),
}
"""The Python type, the method of `Reader` and `Writer`, and the size of each fixed-width type."""
_SIZED: Final = {"String": ("str", 2), "Records": ("Buffer", 4)}
"""The Python type of each length-prefixed type, and the size of its prefix in versions that are not flexible."""
_TAGS_TYPE: Final = "dict[int, bytes] | None"

_PREAMBLE: Final = """\
from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, final

from blumfeld.protocol import schema
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.fields import Declared, UnsupportedFieldError, shared_default_error
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.native_wire import NEW_LIST, Reader, Writer
from blumfeld.protocol.primitives import ZERO_UUID, Buffer

if TYPE_CHECKING:
    from mypy_extensions import i64
"""

_MESSAGE_METHODS: Final = """\
@classmethod
def decode(cls, buffer: Buffer, version: int, position: int = 0) -> {name}:
    if not {low} <= version <= {high}:
        raise ProtocolError({no_version})
    r = Reader("{name}", version, {flexible}, buffer, position)
    x = _read_{name}(r, version)
    r.finish({may_be_followed})
    return x

@classmethod
def decoder(cls, version: int) -> schema.Decoder:
    if not {low} <= version <= {high}:
        raise ProtocolError({no_version})
    return lambda buffer, position: {name}.decode(buffer, version, position)

def encode(self, version: int) -> bytes:
    return self._written(version).joined()

def encode_parts(self, version: int) -> list[Buffer]:
    return self._written(version).parts()

def _written(self, version: int) -> Writer:
    if not {low} <= version <= {high}:
        raise UnsupportedFieldError({no_version})
    w = Writer("{name}", version, {flexible})
    try:
        _write_{name}(w, self, version)
    except (AttributeError, OverflowError, TypeError) as error:
        raise w.error(f": {{error}} in {{self!r}}") from error
    return w
"""

# A shared default is protected by properties, because compiled code does not call `__setattr__`.
_GUARDED_FIELD: Final = """\
@property
def {field}(self) -> {type}:
    return self._{field}

@{field}.setter
def {field}(self, value: {type}) -> None:
    if self is _DEFAULT_{name}:
        raise shared_default_error(self, "{field}")
    self._{field} = value
"""


def generate() -> dict[str, str]:
    """Return the source of each module that must be compiled for the native messages, by module name."""
    sources = {"blumfeld.protocol.native_wire": (_PROTOCOL / "native_wire.py").read_text(encoding="utf-8")}
    for name in MODULES:
        source = Source()
        source.add(_PREAMBLE)
        for message in load_declarations(name):
            _MessageSource(message, source).add()
        sources[f"blumfeld.protocol.messages.{name}"] = f"{source}\n"
    return sources


def load_declarations(name: str) -> list[type[Message]]:
    """Return the messages that a module of `messages/` declares, even if importing it would give the native ones."""
    path = _PROTOCOL / "messages" / f"{name}.py"
    module = sys.modules[f"declared_{name}"] = ModuleType(f"declared_{name}")
    exec(compile(path.read_bytes(), path, "exec"), vars(module))  # noqa: S102  the package's own source
    classes = [value for value in vars(module).values() if isinstance(value, type)]
    return [found for found in classes if issubclass(found, Message) and found.__module__ == module.__name__]


def _structs_of(struct: type[Struct]) -> list[type[Struct]]:
    """Return a struct and all structs that it contains, each after the structs that it contains."""
    inner = [found for field in struct.fields if isinstance(field.type, type) for found in _structs_of(field.type)]
    return list(dict.fromkeys([*inner, struct]))


def _is_nullable(field: Field) -> bool:
    return field.nullable != NO_VERSIONS


def _text_of(versions: VersionRange) -> str:
    return "none" if versions == NO_VERSIONS else str(versions)


class _MessageSource:
    """Adds the classes and the codecs of one message to the source of its module."""

    def __init__(self, message: type[Message], source: Source) -> None:
        self._message = message
        self._source = source
        self._structs = _structs_of(message)
        fields = [field for struct in self._structs for field in struct.fields]
        self._shared = {field.type for field in fields if isinstance(field.type, type) and not field.is_array}
        for field in fields:
            if not self._supports(field):
                raise NotImplementedError(
                    f"{message.__name__}: the native codecs cannot represent the type or the options of the field "
                    f"{field.name}. Add them to _supports, _read and _write in blumfeld/protocol/native_source.py, or "
                    "remove the message's module from MODULES in that file, so that it runs interpreted."
                )

    def _supports(self, field: Field) -> bool:
        if _is_nullable(field) and self._test(field.nullable) != "True":
            return False
        if field.tag is not None and field.tagged != field.versions:
            return False
        if field.is_array:
            return field.default is list and (isinstance(field.type, type) or field.type in _FIXED)
        if isinstance(field.type, type):
            return field.default is field.type and not _is_nullable(field)
        return field.type in _SIZED or (field.type in _FIXED and not _is_nullable(field))

    def add(self) -> None:
        for struct in self._structs:
            self._class(struct)
            self._describe(struct)
            self._reader(struct)
            self._writer(struct)

    # Expressions

    def _name(self, struct: type[Struct]) -> str:
        return struct.__name__ if struct is self._message else self._message.__name__ + struct.__name__

    def _test(self, versions: VersionRange) -> str:
        """Return an expression that tests whether `version`, which the message supports, is in `versions`."""
        supported = self._message.VERSIONS
        if versions.low > supported.high or versions.high < supported.low:
            return "False"
        tests = [f"version >= {versions.low}"] * (versions.low > supported.low)
        tests += [f"version <= {versions.high}"] * (versions.high < supported.high)
        return " and ".join(tests) or "True"

    def _compact(self, field: Field, stream: str) -> str:
        return f"{stream}.flexible" if field.flexible is None else self._test(field.flexible)

    def _element_type(self, field: Field) -> str:
        if isinstance(field.type, type):
            return self._name(field.type)
        return _FIXED[field.type][0] if field.type in _FIXED else _SIZED[field.type][0]

    def _type(self, field: Field) -> str:
        element = self._element_type(field)
        return (f"list[{element}]" if field.is_array else element) + " | None" * _is_nullable(field)

    def _default(self, field: Field) -> str:
        if field.is_array:
            return "[]"
        if isinstance(field.type, type):
            return f"_DEFAULT_{self._name(field.type)}"
        return "ZERO_UUID" if field.default == bytes(16) else repr(field.default)

    def _differs(self, field: Field) -> str:
        value, default = f"x.{field.name}", self._default(field)
        if field.is_array:
            return f"{value} != []" if _is_nullable(field) else f"len({value}) > 0"
        if isinstance(field.type, type):
            return f"{value} is not {default} and {value} != {default}"
        return f"{value} is not None" if field.default is None else f"{value} != {default}"

    # Classes

    def _lines(self, text: str) -> None:
        for line in text.splitlines():
            self._source.add(line)

    def _class(self, struct: type[Struct]) -> None:
        source, name = self._source, self._name(struct)
        base = next(base for base in struct.__mro__ if base in (Request, Response, Record, Message, Struct))
        attributes = [
            (field.name, self._type(field), "NEW_LIST" if field.is_array else self._default(field))
            for field in struct.fields
        ]
        attributes.append(("unknown_tagged_fields", _TAGS_TYPE, "None"))
        parameters = ", ".join(f"{field}: {annotation} = {default}" for field, annotation, default in attributes)
        response = f"[{struct.RESPONSE.__name__!r}]" if issubclass(struct, Request) else ""
        source.add("@final")
        with source.block(f"class {name}(schema.{base.__name__}{response}):"):
            for inner in self._nested(struct):
                source.add(f"{inner.__name__}: TypeAlias = {self._name(inner)}")
            with source.block(f"def __init__(self, *, {parameters}) -> None:"):
                for field, annotation, default in attributes:
                    value = f"[] if {field} is NEW_LIST else {field}" if default == "NEW_LIST" else field
                    source.add(f"self.{'_' * (struct in self._shared)}{field}: {annotation} = {value}")
            with source.block(f"def __copy__(self) -> {name}:"):
                source.add(f"return {name}({', '.join(f'{field}=self.{field}' for field, _, _ in attributes)})")
            if struct in self._shared:
                for field, annotation, _ in attributes:
                    self._lines(_GUARDED_FIELD.format(name=name, field=field, type=annotation))
            if struct is self._message:
                self._message_methods(name)
        if struct in self._shared:
            source.add(f"_DEFAULT_{name}: Final[{name}] = {name}()")

    def _nested(self, struct: type[Struct]) -> list[type[Struct]]:
        return [inner for inner in self._structs if inner.__qualname__ == f"{struct.__qualname__}.{inner.__name__}"]

    def _message_methods(self, name: str) -> None:
        message = self._message
        self._lines(
            _MESSAGE_METHODS.format(
                name=name,
                low=message.VERSIONS.low,
                high=message.VERSIONS.high,
                no_version=f'f"{name} has no version {{version}}; the valid versions are {message.VERSIONS}"',
                flexible="False" if message.FLEXIBLE is None else f"version >= {message.FLEXIBLE}",
                may_be_followed=message.MAY_BE_FOLLOWED,
            )
        )

    def _describe(self, struct: type[Struct]) -> None:
        """Add the statements that give a class its nested names, its `fields` and the constants of a message."""
        name, message = self._name(struct), self._message
        self._source.add(f"setattr({name}, '__qualname__', {struct.__qualname__!r})")
        for inner in self._nested(struct):
            self._source.add(f"setattr({name}, {inner.__name__!r}, {self._name(inner)})")
        arguments = [name, f"{{{', '.join(map(self._declaration, struct.fields))}}}"]
        if struct is message:
            key = f"ApiKey.{message.KEY.name}" if issubclass(message, Request | Response) else repr(message.KEY)
            flexible = "none" if message.FLEXIBLE is None else f"{message.FLEXIBLE}+"
            arguments += [key, repr(str(message.VERSIONS)), repr(flexible)]
        self._source.add(f"schema.describe({', '.join(arguments)})")

    def _declaration(self, field: Field) -> str:
        element = self._name(field.type) if isinstance(field.type, type) else field.type
        annotation = (f"Array[{element}]" if field.is_array else element) + " | None" * _is_nullable(field)
        options = [f"versions={_text_of(field.versions)!r}", f"tag={field.tag}", f"ignorable={field.ignorable}"]
        if field.flexible is not None:
            options.append(f"flexible={_text_of(field.flexible)!r}")
        if not callable(field.default):
            options.append(f"default={self._default(field)}")
        return f"{field.name!r}: ({annotation!r}, Declared({', '.join(options)}))"

    # Decoding. The value of a field is collected in a variable with the field's name and the prefix `f_`.

    def _reader(self, struct: type[Struct]) -> None:
        source, name = self._source, self._name(struct)
        with source.block(f"def _read_{name}(r: Reader, version: i64) -> {name}:"):
            for field in struct.fields:
                source.add(f"f_{field.name}: {self._type(field)}")
                if field.tag is not None or self._test(field.versions) != "True":
                    source.add(f"f_{field.name} = {self._default(field)}")
                if field.tag is None:
                    with source.block(f"if {self._test(field.versions)}:"):
                        self._read(field)
            source.add(f"unknown: {_TAGS_TYPE} = None")
            with source.block("for _tag in range(r.tag_count()):"):
                self._lines("tag = r.varint()\nsize = r.varint()")
                for field in struct.fields:
                    if field.tag is not None:
                        with source.block(f"if tag == {field.tag} and {self._test(field.versions)}:"):
                            source.add("start = r.position()")
                            self._read(field)
                            self._lines("r.end_tag(tag, start, size)\ncontinue")
                source.add("unknown = r.unknown_tag(unknown, tag, size)")
            values = "".join(f"{field.name}=f_{field.name}, " for field in struct.fields)
            source.add(f"return {name}({values}unknown_tagged_fields=unknown)")

    def _read(self, field: Field) -> None:
        source, target, nullable = self._source, f"f_{field.name}", _is_nullable(field)
        length = f"length = r.length({field.name!r}, {self._compact(field, 'r')}, {nullable}"
        or_null = " if length >= 0 else None" * nullable
        if field.is_array:
            source.add(f"{length})")
            if isinstance(field.type, type):
                source.add(f"r.expect_elements({field.name!r}, length if length > 0 else 0)")
            else:
                source.add(f"r.expect_numbers({field.name!r}, length, {_FIXED[field.type][2]})")
            source.add(f"{target} = [{self._read_element(field)} for _ in range(length)]{or_null}")
        elif isinstance(field.type, str) and field.type in _SIZED:
            source.add(f"{length}, {_SIZED[field.type][1]})")
            source.add(f"{target} = r.{field.type.lower()}(length){or_null}")
        else:
            source.add(f"{target} = {self._read_element(field)}")

    def _read_element(self, field: Field) -> str:
        if isinstance(field.type, type):
            return f"_read_{self._name(field.type)}(r, version)"
        return f"r.{_FIXED[field.type][1]}()"

    # Encoding

    def _writer(self, struct: type[Struct]) -> None:
        source, name = self._source, self._name(struct)
        with source.block(f"def _write_{name}(w: Writer, x: {name}, version: i64) -> None:"):
            source.add("tags = x.unknown_tagged_fields")
            for field in struct.fields:
                test = self._test(field.versions)
                if test != "True" and not field.ignorable:
                    with source.block(f"if not ({test}) and {self._differs(field)}:"):
                        source.add(f"raise w.unsupported({field.name!r}, x.{field.name})")
                if field.tag is None:
                    with source.block(f"if {test}:"):
                        self._write(field, "w")
                else:
                    with source.block(f"if {test} and {self._differs(field)}:"):
                        source.add("inner = w.for_tag()")
                        self._write(field, "inner")
                        source.add(f"tags = inner.end_tag(tags, {field.tag})")
            source.add("w.tagged_fields(tags)")

    def _write(self, field: Field, w: str) -> None:
        source = self._source
        source.add(f"f_{field.name} = x.{field.name}")
        if not _is_nullable(field):
            self._write_present(field, w)
            return
        with source.block(f"if f_{field.name} is None:"):
            prefix_size = 2 if field.type == "String" else 4
            source.add(f"{w}.length(-1, {self._compact(field, w)}, {prefix_size})")
        with source.block("else:"):
            self._write_present(field, w)

    def _write_present(self, field: Field, w: str) -> None:
        source, value, compact = self._source, f"f_{field.name}", self._compact(field, w)
        if field.is_array:
            source.add(f"{w}.length(len({value}), {compact})")
            with source.block(f"for one_{field.name} in {value}:"):
                self._write_element(field, w, f"one_{field.name}")
        elif field.type == "String":
            source.add(f"{w}.string({field.name!r}, {value}, {compact})")
        elif field.type == "Records":
            source.add(f"{w}.records({value}, {compact})")
        else:
            self._write_element(field, w, value)

    def _write_element(self, field: Field, w: str, value: str) -> None:
        if isinstance(field.type, type):
            self._source.add(f"_write_{self._name(field.type)}({w}, {value}, version)")
        else:
            self._source.add(f"{w}.{_FIXED[field.type][1]}({value})")
