"""A parser from the text of a .proto file to a `FileDescriptorProto` whose type names are not yet resolved.

protoc is not used because it reads imports from the file system, rejects the map entries that Java clients send, and
reports errors only on the process's stderr. Running protoc as a child process would also add 120 ms per schema to every
registry lookup. The tests compare this parser's descriptors with protoc's.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from google.protobuf import descriptor_pb2, text_encoding

from blumfeld.schemas.limits import MAX_MESSAGE_DEPTH
from blumfeld.schemas.protobuf.descriptors import (
    LABELS,
    MAX_ENUM_NUMBER,
    MAX_FIELD_NUMBER,
    SCALARS,
    TYPE_NAMES,
    Field,
    Proto,
    join,
    map_entry_name,
)
from blumfeld.schemas.protobuf.options import Option, read_option
from blumfeld.schemas.protobuf.tokens import Tokens

_EDITIONS: Final = ("2023", "2024")


@dataclass(frozen=True)
class ParsedFile:
    """A parsed `.proto` file: its descriptor, and the options that have not been applied to it yet."""

    descriptor: Proto
    options: list[Option]


def parse_text(text: str) -> ParsedFile:
    """Parse a .proto file. Raises `InvalidSchemaError` with the line of a syntax error."""
    return _Parser(text).parse()


class _Parser:
    """A recursive descent parser for `.proto` files.

    A `scope` argument is the name of the enclosing message, relative to the package.
    """

    def __init__(self, text: str) -> None:
        self._tokens = Tokens(text)
        self._file = descriptor_pb2.FileDescriptorProto()
        self._options: list[Option] = []

    def parse(self) -> ParsedFile:
        tokens, file = self._tokens, self._file
        self._syntax()
        while tokens.peek().kind != "end":
            if not file.package and tokens.accept("package"):
                file.package = tokens.dotted_name()
                tokens.expect(";")
            elif tokens.accept("import"):
                if tokens.accept("public"):
                    file.public_dependency.append(len(file.dependency))
                elif tokens.accept("weak"):
                    file.weak_dependency.append(len(file.dependency))
                file.dependency.append(tokens.string())
                tokens.expect(";")
            elif tokens.accept("service"):
                self._service(file.service.add(name=tokens.name()))
            elif not (tokens.accept(";") or self._option(file, "") or self._definition(file, file.message_type, "")):
                raise tokens.unexpected("a message, enum, service, extend, import or option statement")
        return ParsedFile(file, self._options)

    def _syntax(self) -> None:
        tokens = self._tokens
        keyword = tokens.peek().text
        if not (tokens.accept("syntax") or tokens.accept("edition")):
            return
        tokens.expect("=")
        value = tokens.string()
        if keyword == "edition" and value in _EDITIONS and hasattr(descriptor_pb2, f"EDITION_{value}"):
            self._file.syntax, self._file.edition = "editions", getattr(descriptor_pb2, f"EDITION_{value}")
        elif (keyword, value) == ("syntax", "proto3"):
            self._file.syntax = value
        elif (keyword, value) != ("syntax", "proto2"):
            raise tokens.error(f'unknown {keyword} {value[:50]!r}; use syntax = "proto2" or "proto3"')
        tokens.expect(";")

    def _block(self) -> Iterator[None]:
        """Parse a block in braces. The generator yields before each statement, so the caller can parse it."""
        self._tokens.expect("{")
        while not self._tokens.accept("}"):
            if self._tokens.peek().kind == "end":
                raise self._tokens.unexpected("'}'")
            if not self._tokens.accept(";"):
                yield

    def _option(self, owner: Proto, scope: str) -> bool:
        """Parse an option statement if it comes next, and return whether it did."""
        if not self._tokens.accept("option"):
            return False
        self._options.append(read_option(self._tokens, owner, scope))
        self._tokens.expect(";")
        return True

    def _definition(self, parent: Proto, messages: Proto, scope: str) -> bool:
        """Parse a message, an enum or an extend block if it comes next, and return whether it did."""
        tokens = self._tokens
        if tokens.accept("message"):
            self._message(messages.add(name=tokens.name()), scope)
        elif tokens.accept("enum"):
            self._enum(parent.enum_type.add(name=tokens.name()), scope)
        elif tokens.accept("extend"):
            extendee = tokens.dotted_name()
            for _ in self._block():
                self._field(parent.extension.add(extendee=extendee), None, scope)
        else:
            return False
        return True

    def _message(self, message: Proto, outer_scope: str) -> None:
        tokens, scope = self._tokens, join(outer_scope, message.name)
        if scope.count(".") >= MAX_MESSAGE_DEPTH:
            raise tokens.error(f"messages exceed the limit of {MAX_MESSAGE_DEPTH} levels of nesting")
        for _ in self._block():
            if tokens.accept("reserved"):
                self._reserved(message, 1, MAX_FIELD_NUMBER, end_offset=1)
            elif tokens.accept("extensions"):
                self._extension_ranges(message, scope)
            elif tokens.accept("oneof"):
                oneof = message.oneof_decl.add(name=tokens.name())
                for _ in self._block():
                    if not self._option(oneof, scope):
                        self._field(message.field.add(oneof_index=len(message.oneof_decl) - 1), message, scope)
            elif not (self._option(message, outer_scope) or self._definition(message, message.nested_type, scope)):
                self._field(message.field.add(), message, scope)
        _add_synthetic_oneofs(message)

    def _field(self, field: Proto, message: Proto | None, scope: str) -> None:
        """Parse a field of `message`, or an extension if `message` is None."""
        tokens, syntax = self._tokens, self._file.syntax
        label = tokens.take().text if tokens.peek().text in LABELS else None
        in_oneof = field.HasField("oneof_index")
        if tokens.peek().text == "map" and tokens.peek(1).text == "<":
            if label or in_oneof or message is None:
                raise tokens.error("a map field cannot have a label, be part of a oneof, or be an extension")
            self._map_field(field, message, scope)
            return
        if label and in_oneof:
            raise tokens.error(f"a field of a oneof cannot be {label}")
        if not (label or in_oneof or syntax):
            raise tokens.unexpected('optional, required or repeated (the file does not declare syntax = "proto3")')
        field.label = LABELS[label or "optional"]
        if label == "optional" and syntax == "proto3":
            field.proto3_optional = True
        if not syntax and tokens.accept("group"):
            if message is None:
                raise tokens.error("a group cannot be an extension; use a message field")
            group = message.nested_type.add(name=tokens.name())
            field.name, field.type, field.type_name = group.name.lower(), Field.TYPE_GROUP, group.name
            self._number_and_options(field, scope)
            self._message(group, scope)
            return
        self._type(field)
        field.name = tokens.name()
        self._number_and_options(field, scope)
        tokens.expect(";")

    def _map_field(self, field: Proto, message: Proto, scope: str) -> None:
        tokens, entry = self._tokens, message.nested_type.add()
        entry.options.map_entry = True
        tokens.expect("map")
        for number, (name, separator) in enumerate((("key", "<"), ("value", ",")), start=1):
            tokens.expect(separator)
            self._type(entry.field.add(name=name, number=number, label=Field.LABEL_OPTIONAL))
        tokens.expect(">")
        field.name, field.label = tokens.name(), Field.LABEL_REPEATED
        field.type_name = entry.name = map_entry_name(field.name)
        self._number_and_options(field, scope)
        tokens.expect(";")

    def _type(self, field: Proto) -> None:
        name = self._tokens.dotted_name()
        if name in SCALARS:
            field.type = SCALARS[name]
        else:
            field.type_name = name

    def _number_and_options(self, field: Proto, scope: str) -> None:
        tokens = self._tokens
        tokens.expect("=")
        field.number = tokens.integer(1, MAX_FIELD_NUMBER)
        for _ in self._brackets():
            if tokens.accept("default"):
                tokens.expect("=")
                field.default_value = self._default(TYPE_NAMES[field.type] if field.HasField("type") else "enum")
            elif tokens.accept("json_name"):
                tokens.expect("=")
                field.json_name = tokens.string()
            else:
                self._options.append(read_option(tokens, field, scope))

    def _brackets(self) -> Iterator[None]:
        """Parse a bracketed list of Protobuf options if one follows.

        The generator yields before each option, so that the caller can parse it.
        """
        if self._tokens.accept("["):
            yield
            while self._tokens.accept(","):
                yield
            self._tokens.expect("]")

    def _default(self, type_name: str) -> str:
        """Parse a field's default value, and return it in the text form that descriptors use."""
        tokens = self._tokens
        if type_name == "string":
            return tokens.string()
        if type_name == "bytes":
            return str(text_encoding.CEscape(tokens.data(), False))
        if type_name in ("bool", "enum"):
            return tokens.name()
        if type_name in ("float", "double"):
            sign, text = "-" if tokens.accept("-") else "", tokens.peek().text
            try:
                value = float.fromhex(text) if text[:2] in ("0x", "0X") else float(text)
            except (ValueError, OverflowError):
                raise tokens.unexpected("a number") from None
            tokens.take()
            return sign + repr(value).removesuffix(".0")
        size = 1 << int(type_name[-2:])
        lowest = 0 if type_name.startswith(("uint", "fixed")) else -size // 2
        return str(tokens.integer(lowest, lowest + size - 1))

    def _ranges(self, lowest: int, highest: int) -> Iterator[tuple[int, int]]:
        """Parse a list of number ranges such as `2, 9 to 11`, and yield the first and the last number of each range."""
        tokens = self._tokens
        while True:
            first = last = tokens.integer(lowest, highest)
            if tokens.accept("to"):
                last = highest if tokens.accept("max") else tokens.integer(first, highest)
            yield first, last
            if not tokens.accept(","):
                return

    def _reserved(self, owner: Proto, lowest: int, highest: int, *, end_offset: int) -> None:
        tokens = self._tokens
        if tokens.peek().kind in ("string", "name"):
            read_name = tokens.name if self._file.syntax == "editions" else tokens.string
            owner.reserved_name.append(read_name())
            while tokens.accept(","):
                owner.reserved_name.append(read_name())
        else:
            for first, last in self._ranges(lowest, highest):
                owner.reserved_range.add(start=first, end=last + end_offset)
        tokens.expect(";")

    def _extension_ranges(self, message: Proto, scope: str) -> None:
        bounds = self._ranges(1, MAX_FIELD_NUMBER)
        ranges = [message.extension_range.add(start=first, end=last + 1) for first, last in bounds]
        for _ in self._brackets():
            if len(ranges) > 1:  # copying the options to every range would multiply their size
                raise self._tokens.error("an extensions statement with options must have exactly one range")
            self._options.append(read_option(self._tokens, ranges[0], scope))
        self._tokens.expect(";")

    def _enum(self, enum: Proto, scope: str) -> None:
        tokens = self._tokens
        for _ in self._block():
            if tokens.accept("reserved"):
                self._reserved(enum, -MAX_ENUM_NUMBER - 1, MAX_ENUM_NUMBER, end_offset=0)
            elif not self._option(enum, scope):
                value = enum.value.add(name=tokens.name())
                tokens.expect("=")
                value.number = tokens.integer(-MAX_ENUM_NUMBER - 1, MAX_ENUM_NUMBER)
                self._options.extend(read_option(tokens, value, scope) for _ in self._brackets())
                tokens.expect(";")

    def _service(self, service: Proto) -> None:
        tokens = self._tokens
        for _ in self._block():
            if self._option(service, ""):
                continue
            tokens.expect("rpc")
            method = service.method.add(name=tokens.name())
            self._method_type(method, "input_type", "client_streaming")
            tokens.expect("returns")
            self._method_type(method, "output_type", "server_streaming")
            if not tokens.accept(";"):
                for _ in self._block():
                    if not self._option(method, ""):
                        raise tokens.unexpected("an option")

    def _method_type(self, method: Proto, type_attribute: str, streaming_attribute: str) -> None:
        self._tokens.expect("(")
        if self._tokens.accept("stream"):
            setattr(method, streaming_attribute, True)
        setattr(method, type_attribute, self._tokens.dotted_name())
        self._tokens.expect(")")


def _add_synthetic_oneofs(message: Proto) -> None:
    """Give each proto3 `optional` field a oneof of its own, as descriptors require."""
    taken = {item.name for item in (*message.field, *message.oneof_decl)}
    for field in message.field:
        if field.proto3_optional:
            name = field.name if field.name.startswith("_") else f"_{field.name}"
            while name in taken:
                name = f"X{name}"
            taken.add(name)
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=name)
