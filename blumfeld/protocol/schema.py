"""The base classes for declaring protocol messages, with one class for all versions of a message.

A declaration is an annotated class whose annotations are strings (`from __future__ import annotations` is required).
`encoders.py` and `decoders.py` generate the code that serializes it.

    class ProduceRequest(Request, key=ApiKey.PRODUCE, versions="3-13", flexible="9+"):
        transactional_id: String | None = None
        acks: Int16
        topics: Array[Topic]

        class Topic(Struct):
            name: String = field(versions="0-12", default="")
            topic_id: Uuid = field(versions="13+", default=ZERO_UUID)

An annotation is a type from `primitives.py`, the name of a Struct (declared anywhere in the class body or the module),
or `Array[…]` of either, optionally followed by `| None`. An assigned value is the field's default, and `field(…)`
declares versions, tags and other options.

As in Kafka, the implicit default is zero or empty, and `| None` alone does not make None the default. An array's
default is a new list. A struct's default is a shared, immutable instance, so assign a new instance to change it.
`__init__` takes keyword arguments that are all optional at runtime, but the type checker requires those without a
declared default.

Invariant: defining a class must be cheap, because there are hundreds of them and they add to the startup time. The
metaclass only records the annotations, which are parsed when the class is first constructed, decoded or encoded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Self, cast, dataclass_transform

from blumfeld.protocol.fields import MISSING, Field, UnsupportedFieldError, VersionRange, field, parse_versions
from blumfeld.protocol.primitives import Buffer

if TYPE_CHECKING:
    from blumfeld.protocol.keys import ApiKey

__all__ = [
    "Data",
    "Field",
    "Message",
    "Record",
    "Request",
    "Response",
    "Struct",
    "StructMeta",
    "UnsupportedFieldError",
    "VersionRange",
    "field",
]

Encoder = Callable[[Any], "list[Buffer]"]
Decoder = Callable[[Buffer, int], Any]


@dataclass_transform(kw_only_default=True, eq_default=True, field_specifiers=(field,))
class StructMeta(type):
    """The metaclass of structs, which turns annotations into slots and defers parsing them until first use."""

    _declared: dict[str, tuple[str, object]]
    _outer: StructMeta | None
    _fields: tuple[Field, ...] | None
    _shared_default: Struct

    def __new__(
        mcs,
        name: str,
        bases: tuple[type, ...],
        namespace: dict[str, Any],
        *,
        key: int | None = None,
        versions: str | None = None,
        flexible: str = "none",
    ) -> StructMeta:
        if not any(isinstance(base, StructMeta) for base in bases):
            del namespace["unknown_tagged_fields"]
            namespace["__slots__"] = ("unknown_tagged_fields",)
            return super().__new__(mcs, name, bases, namespace)
        declared = {
            field_name: (annotation, namespace.pop(field_name, MISSING))
            for field_name, annotation in namespace.get("__annotations__", {}).items()
            if not annotation.startswith("ClassVar")
        }
        namespace["__slots__"] = tuple(declared)
        cls = super().__new__(mcs, name, bases, namespace)
        cls._declared = declared
        cls._outer = cls._fields = None
        for value in namespace.values():
            if isinstance(value, StructMeta):
                value._outer = cls
        if versions is not None:
            _describe_message(cast("type[Message]", cls), key, versions, flexible)
        return cls

    def __init__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **keywords: Any) -> None:
        super().__init__(name, bases, namespace)

    @property
    def fields(cls) -> tuple[Field, ...]:
        """The fields of the struct, in wire order."""
        if cls._fields is None:
            find = partial(_find_struct, cls)
            cls._fields = tuple(Field(name, *declaration, find) for name, declaration in cls._declared.items())
        return cls._fields


def _describe_message(message: type[Message], key: int | None, versions: str, flexible: str) -> None:
    message.VERSIONS = parse_versions(versions)
    message.FLEXIBLE = None if flexible == "none" else parse_versions(flexible).low
    message._decoders = {}
    message._encoders = {}
    if key is None:
        return
    message.KEY = key
    declared = vars(sys.modules[message.__module__])
    if issubclass(message, Request):
        response = declared.get(message.__name__.removesuffix("Request") + "Response")
        if response is not None:
            message.RESPONSE = response
    elif issubclass(message, Response):
        request = declared.get(message.__name__.removesuffix("Response") + "Request")
        if request is not None:
            request.RESPONSE = message


def _find_struct(owner: StructMeta, name: str) -> StructMeta:
    """Resolve a struct name in an annotation by searching the class, its enclosing classes and then the module."""
    first, *rest = name.split(".")
    scope: StructMeta | None = owner
    found: Any = None
    while scope is not None and found is None:
        found = scope.__dict__.get(first)
        scope = scope._outer
    found = found or vars(sys.modules[owner.__module__]).get(first)
    for part in rest:
        found = getattr(found, part, None)
    if not isinstance(found, StructMeta):
        raise TypeError(f"{owner.__qualname__}: {name!r} is neither a primitive nor a Struct")
    return found


class Struct(metaclass=StructMeta):
    """A group of fields inside a message. Structs compare by value and are mutable, so they are not hashable."""

    unknown_tagged_fields: dict[int, bytes] | None = field(default=None)
    """The raw tagged fields that the declaration does not know, by tag. They are written back when encoding."""

    if not TYPE_CHECKING:

        def __init__(self, **values):
            from blumfeld.protocol.compile import make_constructor

            cls = type(self)
            cls.__init__ = make_constructor(cls)
            cls.__init__(self, **values)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Struct) or type(other)._declared is not type(self)._declared:
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in _names(self))

    def __repr__(self) -> str:
        shown = (
            f"{name}={_brief(getattr(self, name, MISSING))}"
            for name in _names(self)
            if name != "unknown_tagged_fields" or getattr(self, name, None)
        )
        return f"{type(self).__qualname__}({', '.join(shown)})"


def _names(struct: Struct) -> Iterable[str]:
    yield from type(struct)._declared
    yield "unknown_tagged_fields"


def _brief(value: object) -> str:
    """Return a value's repr, abbreviating long byte strings to their size to keep log lines short."""
    if isinstance(value, bytes | bytearray | memoryview) and len(value) > 32:
        return f"<{len(value)} bytes>"
    return repr(value)


class Message(Struct):
    """A versioned top-level struct that can be encoded and decoded."""

    VERSIONS: ClassVar[VersionRange]
    FLEXIBLE: ClassVar[int | None]
    """The first version with compact lengths and tagged fields (KIP-482), or None if there is none."""
    KEY: ClassVar[Any] = None
    MAY_BE_FOLLOWED: ClassVar[bool] = False
    """Whether trailing bytes after the last field are ignored instead of raising ProtocolError."""
    _decoders: ClassVar[dict[int, Decoder]]
    _encoders: ClassVar[dict[int, Encoder]]

    @classmethod
    def decode(cls, buffer: Buffer, version: int, position: int = 0) -> Self:
        """Decode one version of this message from `buffer`, starting at `position`.

        Fields that hold record batches remain slices of the buffer, and all other values are copied. Raises
        ProtocolError for malformed input, such as truncation, impossible counts, invalid UTF-8, an illegal null or an
        unknown version. Trailing bytes are also an error, unless the class sets `MAY_BE_FOLLOWED`.
        """
        try:
            decoder = cls._decoders[version]
        except KeyError:
            decoder = cls.decoder(version)
        decoded: Self = decoder(buffer, position)
        return decoded

    @classmethod
    def decoder(cls, version: int) -> Decoder:
        """Return the decoder function for a version, generating it on first use."""
        if version not in cls._decoders:
            from blumfeld.protocol.decoders import make_decoder

            cls._decoders[version] = make_decoder(cls, version)
        return cls._decoders[version]

    def encode(self, version: int) -> bytes:
        """Encode the message. Raises UnsupportedFieldError if `version` cannot represent it."""
        parts = self.encode_parts(version)
        return bytes(parts[0]) if len(parts) == 1 else b"".join(parts)

    def encode_parts(self, version: int) -> list[Buffer]:
        """Encode the message as a list of buffers, in which large records are included without being copied."""
        try:
            encoder = self._encoders[version]
        except KeyError:
            from blumfeld.protocol.encoders import make_encoder

            encoder = self._encoders[version] = make_encoder(type(self), version)
        return encoder(self)


class Request(Message):
    """The base class of requests. Declare each request in the same module as its response."""

    KEY: ClassVar[ApiKey]
    RESPONSE: ClassVar[type[Response]]
    """The matching response class, which the metaclass finds by name in the same module."""
    MAY_BE_FOLLOWED: ClassVar[bool] = True
    """Whether bytes after the last field are ignored.

    Requests ignore them, as in Apache Kafka. For example, librdkafka 2.16 sends three extra bytes in a Metadata v13
    request for all topics.
    """


class Response(Message):
    """The base class of responses."""

    KEY: ClassVar[ApiKey]


class Record(Message):
    """The base class of messages that are stored in internal topics.

    `KEY` is the number that identifies the record type in the log, or None if the type has no number.
    """

    KEY: ClassVar[int | None] = None


class Data(Message):
    """The base class of messages without an API key, such as headers, control records and embedded consumer data."""
