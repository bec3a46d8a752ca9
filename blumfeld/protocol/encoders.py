"""Generates one encoder function for each message and version.

In the generated code, `out` collects pieces that are joined at the end. Records larger than a few KiB are not copied
and become separate parts of the result.

Invariants:
- A non-default value that the version cannot represent raises UnsupportedFieldError, unless the field is ignorable. A
  null in a non-nullable field also raises UnsupportedFieldError, except that a Bool is written as false and a tagged
  array is omitted.
- Tagged fields are written in ascending tag order and omitted if they have their default value. Unknown tagged fields
  that were decoded are written back.
"""

from __future__ import annotations

from struct import Struct as Format
from struct import error as struct_error
from typing import TYPE_CHECKING, Any, Final

from blumfeld.protocol.compile import FIXED, Dialect, Source, default_of, dialect_of, layout_of
from blumfeld.protocol.fields import NO_VERSIONS, Field, UnsupportedFieldError
from blumfeld.protocol.primitives import MAX_COPIED_RECORDS_BYTES, MAX_STRING_BYTES, encode_unsigned_varint

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Encoder, Message, Struct

MAX_UNJOINED_PIECES: Final = 4096
"""The number of byte strings that the encoder of a top-level array collects before it joins them.

Joining all of them at the end would block the event loop for too long.
"""


def make_encoder(message: type[Message], version: int) -> Encoder:
    """Generate the encoder for one version of a message. Raises UnsupportedFieldError if the version does not exist."""
    if version not in message.VERSIONS:
        raise UnsupportedFieldError(
            f"{message.__name__} has no version {version}; the valid versions are {message.VERSIONS}"
        )
    return _EncoderSource(message, version).compile()


class _Lengths(dict[int, bytes]):
    """A lookup table from integers to their unsigned varint encoding. Encodings of up to two bytes are cached."""

    def __missing__(self, value: int) -> bytes:
        encoded = encode_unsigned_varint(value)
        if value < 0x4000:
            self[value] = encoded
        return encoded


class _Packers(dict[int, Any]):
    """A cache that maps an element count to the function that packs an array of that length.

    The elements are numbers or UUIDs, and the function also packs the length prefix.
    """

    def __init__(self, compact: bool, code: str) -> None:
        super().__init__()
        self._compact = compact
        self._code = code

    def __missing__(self, count: int) -> Any:
        elements = self._code * count if len(self._code) > 1 else f"{count}{self._code}"
        if not self._compact:
            pack = Format(f">i{elements}").pack
        else:
            prefix = encode_unsigned_varint(count + 1)
            whole = Format(f">{len(prefix)}s{elements}").pack
            pack = lambda _, *values: whole(prefix, *values)  # noqa: E731
            if len(prefix) == 1:
                pack = Format(f">B{elements}").pack
        if count <= 64:
            self[count] = pack
        return pack


_encode_length: Final = _Lengths().__getitem__
"""A function that encodes an unsigned varint. For a subclass of dict, the call is faster than a subscript."""
_PACKERS: Final = {(compact, code): _Packers(compact, code) for compact in (True, False) for code in FIXED.values()}


def _tagged_section(known: dict[int, bytes], unknown: dict[int, bytes] | None) -> bytes:
    """Encode a struct's tagged fields, preceded by their count.

    Both arguments map tags to encoded values. `known` holds the fields that the message class declares, and must be in
    ascending tag order. `unknown` holds any other tagged fields.
    """
    fields = dict(sorted({**unknown, **known}.items())) if unknown else known
    pieces = [_encode_length(len(fields))]
    for tag, value in fields.items():
        pieces += (_encode_length(tag), _encode_length(len(value)), value)
    return b"".join(pieces)


class _EncoderSource:
    def __init__(self, message: type[Message], version: int) -> None:
        self._message = message
        self._dialect: Dialect = dialect_of(message, version)
        self._title = f"{message.__qualname__} v{version}"
        self._source = Source()
        self._pending: list[tuple[str, str]] = []
        self._array_depth = 0  # the current array nesting depth
        self._out = "out"
        self._is_one_piece = False  # whether `_out` is assigned a single piece instead of being a list
        self._source.globals.update(
            encode_length=_encode_length,
            tagged_section=_tagged_section,
            unsupported=self._unsupported,
            too_long=self._too_long,
            errors=(struct_error, AttributeError, TypeError),
            Unsupported=UnsupportedFieldError,
        )

    def _unsupported(self, field: str, value: object) -> UnsupportedFieldError:
        return UnsupportedFieldError(f"{self._title} has no field {field}, but it is set to {value!r}")

    def _too_long(self, field: str, size: int) -> UnsupportedFieldError:
        return UnsupportedFieldError(
            f"{self._title}: {field} has {size} bytes, but at most {MAX_STRING_BYTES} are allowed"
        )

    def compile(self) -> Encoder:
        source = self._source
        with source.block("def encode(x):"):
            source.add("parts = []")
            source.add("out = []")
            with source.block("try:"):
                self._struct(self._message, "x")
                self._flush()
                source.add('parts.append(b"".join(out))')
            with source.block("except errors as error:"):
                source.add(f'raise Unsupported(f"{self._title}: {{error}} in {{x!r}}") from error')
            source.add("return parts")
        encoder: Encoder = source.function("encode", f"{self._title}, encode")
        return encoder

    # Fixed-width writes are collected in `_pending` and emitted as one `struct` call before the next other write.

    def _write(self, code: str, value: str) -> None:
        self._pending.append((code, value))

    def _append(self, piece: str) -> None:
        self._source.add(f"{self._out} = {piece}" if self._is_one_piece else f"{self._out}.append({piece})")

    def _flush(self) -> None:
        if self._pending:
            self._append(self._packed(self._pending))
            self._pending = []

    def _packed(self, pending: list[tuple[str, str]]) -> str:
        if pending == [("B", "0")]:
            return r'b"\0"'
        pack = self._source.format("pack", "".join(code for code, _ in pending))
        return f"{pack}({', '.join(value for _, value in pending)})"

    def _flush_with_length(self, length: str, compact: bool, code: str) -> None:
        """Generate the code that writes the pending fixed-width fields and then a length prefix.

        A single `struct` call packs the fields and the prefix, unless the prefix is a varint of more than one byte.
        """
        if not compact:
            self._write(code, length)
            self._flush()
        elif not self._pending:
            self._append(f"encode_length({length})")
        else:
            with self._source.block(f"if {length} < 128:"):
                self._append(self._packed([*self._pending, ("B", length)]))
            with self._source.block("else:"):
                self._flush()
                self._append(f"encode_length({length})")

    def _struct(self, struct: type[Struct], x: str) -> None:
        """Generate the code that encodes the struct in the variable `x`.

        If the struct ends with fixed-width fields, their code may be emitted later, so that one call packs them
        together with the fields that follow.
        """
        layout = layout_of(struct, self._dialect.version)
        for field in layout.absent:
            if not field.ignorable:
                with self._source.block(f"if {self._differs(field, f'{x}.{field.name}')}:"):
                    self._source.add(f"raise unsupported({field.name!r}, {x}.{field.name})")
        for field in layout.sequence:
            self._field(field, f"{x}.{field.name}")
        if self._dialect.flexible:
            self._tagged_fields(layout.tagged, x)

    def _differs(self, field: Field, value: str) -> str:
        """Return an expression that tests whether `value` differs from the field's default."""
        default = default_of(field)
        if default is None:
            return f"{value} is not None"
        if default is list:
            return value if field.nullable == NO_VERSIONS else f"{value} != []"
        expression = self._source.default(field)
        if isinstance(field.type, type) and not callable(default):
            return f"{value} is not {expression} and {value} != {expression}"
        return f"{value} != {expression}"

    def _tagged_fields(self, known: list[Field], x: str) -> None:
        source = self._source
        unknown = f"{x}.unknown_tagged_fields"
        if not known:
            with source.block(f"if {unknown}:"):
                if self._pending:
                    self._append(self._packed(self._pending))
                self._append(f"tagged_section({{}}, {unknown})")
        else:
            tags = source.name("tags")
            source.add(f"{tags} = {{}}")
            for field in known:
                with source.block(f"if {self._differs(field, f'{x}.{field.name}')}:"):
                    self._tagged_field(field, f"{x}.{field.name}", tags)
            with source.block(f"if {tags} or {unknown}:"):
                if self._pending:
                    self._append(self._packed(self._pending))
                self._append(f"tagged_section({tags}, {unknown})")
        with source.block("else:"):
            self._write("B", "0")
            self._flush()

    def _tagged_field(self, field: Field, value: str, tags: str) -> None:
        """Generate the code that encodes a tagged field and stores its bytes in the dict `tags`.

        The field is encoded separately because its size precedes it on the wire.
        """
        source = self._source
        saved = self._out, self._pending
        self._pending = []
        if field.type in FIXED:
            self._out, self._is_one_piece = f"{tags}[{field.tag}]", True
            self._field(field, value)
            self._flush()
            self._is_one_piece = False
        else:
            self._out = source.name("out")
            source.add(f"{self._out} = []")
            self._field(field, value)
            self._flush()
            source.add(f'{tags}[{field.tag}] = b"".join({self._out})')
        self._out, self._pending = saved

    def _field(self, field: Field, value: str) -> None:
        if field.is_array:
            self._array(field, value)
        elif isinstance(field.type, type):
            self._inner_struct(field, field.type, value)
        elif field.type in FIXED:
            self._write(FIXED[field.type], value)
        else:
            compact, nullable = self._dialect.compact(field), self._dialect.nullable(field)
            self._sized(field.type, compact, nullable, value, field.name)

    def _inner_struct(self, field: Field, struct: type[Struct], value: str) -> None:
        source = self._source
        inner = source.name("y")
        source.add(f"{inner} = {value}")
        if not self._dialect.nullable(field):
            self._struct(struct, inner)
            return
        self._flush()
        with source.block(f"if {inner} is None:"):
            self._append(r'b"\0"' if self._dialect.tagged(field) else r'b"\xff"')
        with source.block("else:"):
            self._write("b", "1")
            self._struct(struct, inner)
            self._flush()

    def _sized(self, primitive: str, compact: bool, nullable: bool, value: str, name: str) -> None:
        """Emit the code that encodes a length-prefixed string, bytes or records field."""
        source = self._source
        raw, size = source.name("raw"), source.name("n")
        encoded = f"{value}.encode()" if primitive == "String" else value
        if nullable:
            source.add(f"{raw} = {value}")
            with source.block(f"if {raw} is None:"):
                source.add(f'{raw} = b""')
                source.add(f"{size} = {0 if compact else -1}")
            with source.block("else:"):
                if primitive == "String":
                    source.add(f"{raw} = {raw}.encode()")
                source.add(f"{size} = len({raw}){' + 1' * compact}")
        else:
            source.add(f"{raw} = {encoded}")
            source.add(f"{size} = len({raw}){' + 1' * compact}")
        if primitive == "String":
            with source.block(f"if {size} > {MAX_STRING_BYTES + compact}:"):
                source.add(f"raise too_long({name!r}, len({raw}))")
        self._flush_with_length(size, compact, "h" if primitive == "String" else "i")
        if primitive == "Records" and self._out == "out":
            with source.block(f"if {size} > {MAX_COPIED_RECORDS_BYTES}:"):
                source.add('parts.append(b"".join(out))')
                source.add(f"parts.append({raw})")
                source.add("out.clear()")
            with source.block("else:"):
                self._append(raw)
        else:
            self._append(raw)

    def _array(self, field: Field, value: str) -> None:
        source = self._source
        compact, nullable = self._dialect.compact(field), self._dialect.nullable(field)
        items, count = source.name("items"), source.name("n")
        source.add(f"{items} = {value}")
        if isinstance(field.type, str) and field.type in FIXED:
            self._numbers(field.type, compact, nullable, items)
            return
        if nullable:
            null = 0 if compact else -1
            source.add(f"{count} = {null} if {items} is None else len({items}){' + 1' * compact}")
        else:
            source.add(f"{count} = len({items}){' + 1' * compact}")
        self._flush_with_length(count, compact, "i")
        item = source.name("y")
        self._array_depth += 1
        with source.block(f"for {item} in {items}{' or ()' * nullable}:"):
            if isinstance(field.type, type):
                self._struct(field.type, item)
            else:
                self._sized(field.type, compact, False, item, f"an element of {field.name}")
            self._flush()
            if self._array_depth == 1 and self._out == "out" and isinstance(field.type, type):
                with source.block(f"if len(out) > {MAX_UNJOINED_PIECES}:"):
                    source.add('parts.append(b"".join(out))')
                    source.add("out.clear()")
        self._array_depth -= 1

    def _numbers(self, primitive: str, compact: bool, nullable: bool, items: str) -> None:
        """Emit the code that encodes an array of numbers or UUIDs, including its length, in one call."""
        source = self._source
        code = FIXED[primitive]
        packers = f"packers_{'compact' if compact else 'plain'}_{code.replace('?', 't')}"
        source.globals[packers] = _PACKERS[compact, code]
        self._flush()
        count = source.name("n")
        if nullable:
            with source.block(f"if {items} is None:"):
                self._append(r'b"\0"' if compact else r'b"\xff\xff\xff\xff"')
        with source.block("else:" if nullable else "if True:"):
            source.add(f"{count} = len({items})")
            self._append(f"{packers}[{count}]({count}{' + 1' * compact}, *{items})")
