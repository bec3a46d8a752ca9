"""Shared helpers for generating the Python source of each message version's encoder and decoder.

The generated functions are straight-line code. `encoders.py` and `decoders.py` use the struct layouts and the source
builder defined here. Code is generated when a version of a message is first used, only from the schema and never from
input. `schema.Message` caches the functions.

Invariants:
- A single `struct` call packs or unpacks adjacent fixed-width fields and the length prefix that follows them. The
  exceptions are multi-byte varint prefixes and, when encoding, the prefixes of numeric and UUID arrays.
- Generated functions neither recurse nor call each other per field: nested structs are inlined.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from struct import Struct as Format
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.protocol.fields import shared_default_error

if TYPE_CHECKING:
    from blumfeld.protocol.fields import Field
    from blumfeld.protocol.schema import Message, Struct

FIXED: Final = {
    "Bool": "?",
    "Int8": "b",
    "Int16": "h",
    "Int32": "i",
    "Int64": "q",
    "UInt16": "H",
    "UInt32": "I",
    "Float64": "d",
    "Uuid": "16s",
}
"""The `struct` format code of each fixed-width primitive type."""

_MISSING: Any = object()


class Layout(NamedTuple):
    """The fields of a struct, grouped by how one message version encodes them.

    `sequence` holds the untagged fields, and `absent` holds the fields that do not exist in that version.
    """

    sequence: list[Field]
    tagged: list[Field]
    """The tagged fields, in ascending tag order."""
    absent: list[Field]


def layout_of(struct: type[Struct], version: int) -> Layout:
    layout = Layout([], [], [])
    for field in struct.fields:
        if version not in field.versions:
            layout.absent.append(field)
        elif version in field.tagged:
            layout.tagged.append(field)
        else:
            layout.sequence.append(field)
    layout.tagged.sort(key=lambda field: field.tag or 0)
    return layout


class Dialect(NamedTuple):
    """A message version, and whether it is a flexible version (KIP-482)."""

    version: int
    flexible: bool

    def compact(self, field: Field) -> bool:
        """Return whether the field uses the compact encoding, which writes `length + 1` as a varint prefix."""
        return self.flexible if field.flexible is None else self.version in field.flexible

    def nullable(self, field: Field) -> bool:
        return self.version in field.nullable

    def tagged(self, field: Field) -> bool:
        """Return whether the field is tagged in this version.

        Tagging also changes how a null struct is encoded. A nullable struct starts with an int8, which is 1 if the
        struct is present. For a null struct, the int8 is 0 in a tagged field and -1 in an untagged field.
        """
        return self.version in field.tagged


def dialect_of(message: type[Message], version: int) -> Dialect:
    return Dialect(version, message.FLEXIBLE is not None and version >= message.FLEXIBLE)


class Source:
    """A builder for generated Python source, which tracks its lines, indentation, unique names and globals."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._depth = 0
        self._names = 0
        self.globals: dict[str, Any] = {}

    def add(self, line: str) -> None:
        self._lines.append("    " * self._depth + line)

    @contextmanager
    def block(self, line: str) -> Iterator[None]:
        """Add `line`, and indent the lines that are added inside the context."""
        self.add(line)
        self._depth += 1
        first = len(self._lines)
        yield
        if len(self._lines) == first:
            self.add("pass")
        self._depth -= 1

    def name(self, stem: str) -> str:
        """Return a new unique identifier that begins with `stem`."""
        self._names += 1
        return f"{stem}{self._names}"

    def constant(self, stem: str, value: object) -> str:
        """Bind `value` to a global variable of the generated code, and return the variable's name."""
        name = self.name(stem)
        self.globals[name] = value
        return name

    def format(self, method: str, codes: str) -> str:
        """Return the name under which generated code can call a `struct.Struct` method, such as `pack`.

        `codes` is the big-endian struct format without its `>` prefix. The name is a global variable of the generated
        code, and is defined on first use.
        """
        name = f"{method}_{codes.replace('?', 't')}"
        if name not in self.globals:
            self.globals[name] = getattr(Format(">" + codes), method)
        return name

    def default(self, field: Field) -> str:
        """Return a Python expression for the field's default value."""
        value = default_of(field)
        if callable(value):
            return "[]" if value is list else self.constant("make_", value) + "()"
        if value is None or type(value) in (int, float, bool, str, bytes):
            return repr(value)
        return self.constant("default_", value)

    def function(self, name: str, file: str) -> Callable[..., Any]:
        """Compile and execute the generated source, and return the function `name` that it defines."""
        code = compile("\n".join(self._lines) + "\n", f"<{file}>", "exec")
        exec(code, self.globals)  # noqa: S102  the source is generated from the schema, never from input
        function: Callable[..., Any] = self.globals[name]
        return function

    def __str__(self) -> str:
        return "\n".join(self._lines)


def default_of(field: Field) -> Any:
    """Return a field's default value, or a factory function if the default is mutable.

    The default of a struct field is a shared, immutable instance.
    """
    if isinstance(field.type, type) and field.default is field.type:
        return shared_default(field.type)
    return field.default


def shared_default(struct: type[Struct]) -> Struct:
    """Return the immutable default instance of a struct class. All fields of that struct type share this instance.

    Without a shared instance, a response with 1,000 partitions would create thousands of structs that are never
    encoded.
    """
    found = struct.__dict__.get("_shared_default")
    if found is None:
        instance: Any = struct()
        frozen = type.__new__(
            type(struct),
            struct.__name__,
            (struct,),
            {"__slots__": (), "__setattr__": _reject_assignment, "__qualname__": struct.__qualname__},
        )
        instance.__class__ = frozen
        struct._shared_default = found = instance
    default: Struct = found
    return default


def _reject_assignment(self: Struct, name: str, value: object) -> None:
    raise shared_default_error(self, name)


def make_constructor(struct: type[Struct]) -> Callable[..., None]:
    """Generate an `__init__` with a keyword argument for each field, using Kafka's default values."""
    source = Source()
    source.globals["MISSING"] = _MISSING
    parameters, assignments = [], []
    for field in struct.fields:
        name, default = field.name, source.default(field)
        fresh = default.endswith(("()", "[]"))
        parameters.append(f"{name}=MISSING" if fresh else f"{name}={default}")
        value = f"{default} if {name} is MISSING else {name}" if fresh else name
        assignments.append(f"self.{name} = {value}")
    parameters.append("unknown_tagged_fields=None")
    assignments.append("self.unknown_tagged_fields = unknown_tagged_fields")
    with source.block(f"def __init__(self, *, {', '.join(parameters)}):"):
        for line in assignments:
            source.add(line)
    return source.function("__init__", f"{struct.__qualname__}.__init__")
