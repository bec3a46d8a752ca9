"""Conversion of a compiled Protobuf file to canonical text.

Invariant: the printed text must give every declared message its original index (its position in the file or in the
enclosing message), because Kafka records identify their message type by index. The implicit entry message of a map
field also occupies an index, so the text keeps the same number of map fields before each nested message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import groupby
from typing import Final

from google.protobuf import text_encoding

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_SCHEMA_CHARS
from blumfeld.schemas.protobuf.compiler import Compiled
from blumfeld.schemas.protobuf.descriptors import (
    LABELS,
    MAX_ENUM_NUMBER,
    MAX_FIELD_NUMBER,
    TYPE_NAMES,
    Field,
    Proto,
    join,
    json_name,
    oneof_name,
)
from blumfeld.schemas.protobuf.options import print_options
from blumfeld.schemas.protobuf.tokens import Tokens, quote

_LABEL_NAMES: Final = {number: name for name, number in LABELS.items()}


def print_file(compiled: Compiled, *, normalize: bool) -> str:
    """Return the text of a proto2 or proto3 file, without comments."""
    return "\n".join(_Printer(compiled, normalize).file()) + "\n"


class _Printer:
    """A formatter that converts a compiled Protobuf file to lines of `.proto` text."""

    def __init__(self, compiled: Compiled, normalize: bool) -> None:
        self._compiled = compiled
        self._normalize = normalize
        self._is_proto3 = compiled.descriptor.syntax == "proto3"
        self._name_chars = 0

    def file(self) -> list[str]:
        file = self._compiled.descriptor
        header = [f'syntax = "{"proto3" if self._is_proto3 else "proto2"}";']
        if file.package:
            header.append(f"package {file.package};")
        modifiers = dict.fromkeys(file.weak_dependency, "weak ") | dict.fromkeys(file.public_dependency, "public ")
        imports = [f"import {modifiers.get(index, '')}{quote(path)};" for index, path in enumerate(file.dependency)]
        return _sections(
            header,
            sorted(imports) if self._normalize else imports,
            self._option_statements(file),
            _flatten(self._message(message, file.package) for message in file.message_type) + self._enums(file),
            self._extensions(file, file.package),
            _flatten(self._service(service, file.package) for service in file.service),
        )

    def _message(self, message: Proto, outer_scope: str, heading: str = "") -> list[str]:
        scope = join(outer_scope, message.name)
        implicit = self._implicit_types(message, scope)
        # Each declared message is paired with the number of implicit types that precede it.
        declared: deque[tuple[int, list[str]]] = deque()
        for index, nested in enumerate(message.nested_type):
            if f".{scope}.{nested.name}" not in implicit:
                declared.append((index - len(declared), self._message(nested, scope)))
        sections: list[list[str]] = [[]]
        printed = 0
        for fields in self._members(message):
            count = sum(field.type_name in implicit for field in fields)
            while count and declared and declared[0][0] <= printed:
                sections += [declared.popleft()[1], []]
            printed += count
            lines = _flatten(self._field(field, scope, implicit.get(field.type_name)) for field in fields)
            if oneof_name(message, fields[0]) is None:
                sections[-1] += lines
            else:
                oneof = message.oneof_decl[fields[0].oneof_index]
                sections += [_block(f"oneof {oneof.name}", self._option_statements(oneof), lines), []]
        extension_ranges = [
            self._with_options(f"extensions {_range(item.start, item.end - 1, MAX_FIELD_NUMBER)}", item)
            for item in message.extension_range
        ]
        return _block(
            heading or f"message {message.name}",
            self._reserved(message, MAX_FIELD_NUMBER, end_offset=1),
            self._option_statements(message),
            *sections,
            _flatten(extension_ranges),
            _flatten(lines for _, lines in declared) + self._enums(message),
            self._extensions(message, scope),
        )

    def _implicit_types(self, message: Proto, scope: str) -> dict[str, Proto]:
        """Return the nested message types that a map field or a group field defines implicitly.

        These types are printed as part of their field instead of separately. The result is keyed by qualified name.
        """
        nested = {f".{scope}.{item.name}": item for item in message.nested_type}
        is_entry = [item.options.map_entry for item in message.nested_type]
        # Java counts only spelled-out entries in message indexes, so they stay where they affect an index.
        keep_entries = self._compiled.has_explicit_map_entries and not self._normalize and is_entry != sorted(is_entry)
        implicit = {}
        for field in message.field:
            item = nested.get(field.type_name)
            if field.type == Field.TYPE_GROUP:
                if item is None or field.name != item.name.lower() or field.type_name in implicit:
                    raise InvalidSchemaError(
                        f"The group field {scope}.{field.name} needs a nested message type of the same name "
                        "that no other group field uses."
                    )
                implicit[field.type_name] = item
            elif item is not None and item.options.map_entry and not keep_entries:
                implicit[field.type_name] = item
        return implicit

    def _members(self, message: Proto) -> list[list[Proto]]:
        """Split a Protobuf message's fields into lists, and return the lists in the order in which they are printed.

        The fields of a oneof share one list. Every other field is in a list of its own.
        """
        members: dict[str | int, list[Proto]] = {}
        # A group declares a message, so sorting groups would change message indexes.
        sort = self._normalize and all(field.type != Field.TYPE_GROUP for field in message.field)
        for field in sorted(message.field, key=lambda item: item.number) if sort else message.field:
            members.setdefault(oneof_name(message, field) or field.number, []).append(field)
        keys = sorted(members, key=lambda key: isinstance(key, str)) if sort else members
        return [members[key] for key in keys]

    def _field(self, field: Proto, scope: str, implicit_type: Proto | None = None) -> list[str]:
        label = f"{_LABEL_NAMES[field.label]} "
        is_implied = self._is_proto3 or field.HasField("oneof_index")
        if field.label == Field.LABEL_OPTIONAL and is_implied and not field.proto3_optional:
            label = ""
        if implicit_type is None:
            declaration = f"{label}{self._type(field, scope)} {field.name}"
        elif field.type == Field.TYPE_GROUP:
            declaration = f"{label}group {implicit_type.name}"
        else:
            key, value = (self._type(item, field.type_name[1:]) for item in implicit_type.field)
            declaration = f"map<{key}, {value}> {field.name}"
        extra = []
        if field.HasField("default_value"):
            extra.append(f"default = {_default(field)}")
        if field.HasField("json_name") and field.json_name != json_name(field.name):
            extra.append(f"json_name = {quote(field.json_name)}")
        lines = self._with_options(f"{declaration} = {field.number}", field, extra)
        if implicit_type is not None and field.type == Field.TYPE_GROUP:
            return lines[:-1] + self._message(implicit_type, scope, lines[-1].removesuffix(";"))
        return lines

    def _type(self, field: Proto, scope: str) -> str:
        return self._name(field.type_name, scope) if field.type_name else TYPE_NAMES[field.type]

    def _name(self, qualified: str, scope: str) -> str:
        return self._counted(qualified if self._normalize else self._compiled.spellings[scope, qualified])

    def _counted(self, text: str) -> str:
        """Count `text` towards the size limit of the printed schema, and return `text` unchanged.

        The printed schema can be far larger than its source, because type names may be printed fully qualified. Raises
        `InvalidSchemaError` if the limit is exceeded.
        """
        self._name_chars += len(text)
        if self._name_chars > MAX_SCHEMA_CHARS:
            raise InvalidSchemaError(
                f"The schema exceeds the limit of {MAX_SCHEMA_CHARS:,} characters when formatted as Protobuf text."
            )
        return text

    def _enums(self, owner: Proto) -> list[str]:
        lines = []
        for enum in owner.enum_type:
            values = list(enum.value)
            if self._normalize:  # the first value is the default, so it keeps its place
                values[1:] = sorted(values[1:], key=lambda value: value.number)
            lines += _block(
                f"enum {enum.name}",
                self._reserved(enum, MAX_ENUM_NUMBER, end_offset=0),
                self._option_statements(enum),
                _flatten(self._with_options(f"{value.name} = {value.number}", value) for value in values),
            )
        return lines

    def _reserved(self, owner: Proto, highest: int, *, end_offset: int) -> list[str]:
        ranges = [(item.start, item.end - end_offset) for item in owner.reserved_range]
        names = list(owner.reserved_name)
        if self._normalize:
            ranges.sort()
            names.sort()
        items = [*(_range(first, last, highest) for first, last in ranges), *map(quote, names)]
        return [f"reserved {item};" for item in items]

    def _extensions(self, owner: Proto, scope: str) -> list[str]:
        return _flatten(
            _block(f"extend {self._name(extendee, scope)}", _flatten(self._field(field, scope) for field in fields))
            for extendee, fields in groupby(owner.extension, key=lambda field: field.extendee)
        )

    def _service(self, service: Proto, scope: str) -> list[str]:
        lines = []
        for method in service.method:
            request = "stream " * method.client_streaming + self._name(method.input_type, scope)
            response = "stream " * method.server_streaming + self._name(method.output_type, scope)
            heading, options = f"rpc {method.name} ({request}) returns ({response})", self._option_statements(method)
            lines += _block(heading, options) if options else [f"{heading};"]
        return _block(f"service {service.name}", self._option_statements(service), lines)

    def _options(self, owner: Proto) -> list[str]:
        undefined = self._compiled.undefined_options.get(id(owner), ())
        printed = print_options(owner, self._compiled.file.pool, undefined, sort=self._normalize)
        return [self._counted(item) for item in printed]

    def _option_statements(self, owner: Proto) -> list[str]:
        return [f"option {option};" for option in self._options(owner)]

    def _with_options(self, declaration: str, owner: Proto, extra: Iterable[str] = ()) -> list[str]:
        options = [*extra, *self._options(owner)]
        if len(options) > 1:
            return [f"{declaration} [", *(f"  {option}," for option in options[:-1]), f"  {options[-1]}", "];"]
        return [f"{declaration} [{options[0]}];" if options else f"{declaration};"]


def _flatten(parts: Iterable[list[str]]) -> list[str]:
    return [line for part in parts for line in part]


def _sections(*sections: list[str]) -> list[str]:
    """Join lists of lines with a blank line between them, skipping empty lists."""
    return _flatten(["", *section] for section in sections if section)[1:]


def _block(heading: str, *sections: list[str]) -> list[str]:
    body = [f"  {line}" if line else "" for line in _sections(*sections)]
    return [f"{heading} {{", *body, "}"] if body else [f"{heading} {{}}"]


def _range(first: int, last: int, highest: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == highest else last}"


def _default(field: Proto) -> str:
    if field.type == Field.TYPE_BYTES:
        data = Tokens(f'"{field.default_value}"').data()  # the library's CUnescape can take quadratic time
        return f'"{text_encoding.CEscape(data, False)}"'
    return quote(field.default_value) if field.type == Field.TYPE_STRING else str(field.default_value)
