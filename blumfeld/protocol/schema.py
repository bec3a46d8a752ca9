"""The base classes of protocol messages, with one class for all versions of a message.

The messages in `messages/` derive from these classes through `declare.py`. In a compiled wheel, the most frequent ones
are replaced by native classes that derive from them directly (see `native_source.py`).

Invariant: these classes have no metaclass and no instance attributes, because a native class can inherit neither.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Self, TypeVar

from blumfeld.protocol.fields import MISSING, Field, UnsupportedFieldError, VersionRange, parse_versions
from blumfeld.protocol.primitives import Buffer

if TYPE_CHECKING:
    import typing_extensions

    from blumfeld.protocol.keys import ApiKey

    # The default lets a bare `Request` mean any request. Python 3.11's own TypeVar has no defaults.
    R_co = typing_extensions.TypeVar("R_co", bound="Response", covariant=True, default="Response")
else:
    R_co = TypeVar("R_co", covariant=True)

R = TypeVar("R", bound="Response")
"""The response type in a signature such as `send(request: Request[R]) -> R`."""

__all__ = ["Field", "Message", "R", "Record", "Request", "Response", "Struct", "UnsupportedFieldError", "VersionRange"]

Encoder = Callable[[Any], "list[Buffer]"]
Decoder = Callable[[Buffer, int], Any]


def describe(
    struct: type[Struct],
    declared: dict[str, tuple[str, object]],
    key: int | None = None,
    versions: str | None = None,
    flexible: str = "none",
) -> None:
    """Record the declaration of a class: each field's annotation and assigned value, and the class keywords."""
    struct._declared = declared
    struct._outer = struct._fields = None
    for value in vars(struct).values():
        if isinstance(value, type) and issubclass(value, Struct):
            value._outer = struct
    if versions is not None and issubclass(struct, Message):
        _describe_message(struct, key, versions, flexible)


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


def _find_struct(owner: type[Struct], name: str) -> type[Struct]:
    """Resolve a struct name in an annotation by searching the class, its enclosing classes and then the module."""
    first, *rest = name.split(".")
    scope: type[Struct] | None = owner
    found: Any = None
    while scope is not None and found is None:
        found = scope.__dict__.get(first)
        scope = scope._outer
    found = found or vars(sys.modules[owner.__module__]).get(first)
    for part in rest:
        found = getattr(found, part, None)
    if not isinstance(found, type) or not issubclass(found, Struct):
        raise TypeError(f"{owner.__qualname__}: {name!r} is neither a primitive nor a Struct")
    return found


class _Fields:
    """The descriptor that parses the declaration of a struct class on first use."""

    def __get__(self, instance: object, owner: type[Struct]) -> tuple[Field, ...]:
        if owner._fields is None:
            find = partial(_find_struct, owner)
            owner._fields = tuple(Field(name, *declaration, find) for name, declaration in owner._declared.items())
        return owner._fields


class Struct:
    """A group of fields inside a message. Structs compare by value and are mutable, so they are not hashable."""

    __slots__ = ()

    unknown_tagged_fields: dict[int, bytes] | None
    """The raw tagged fields that the declaration does not know, by tag. They are written back when encoding."""
    fields: ClassVar[_Fields] = _Fields()
    """The fields of the struct, in wire order."""
    _declared: ClassVar[dict[str, tuple[str, object]]]
    _outer: ClassVar[type[Struct] | None]
    _fields: ClassVar[tuple[Field, ...] | None]
    _shared_default: ClassVar[Struct]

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

    __slots__ = ()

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


class Request(Message, Generic[R_co]):
    """The base class of requests, generic in the class of the response."""

    __slots__ = ()

    KEY: ClassVar[ApiKey]
    RESPONSE: ClassVar[type[R_co]]
    """The matching response class, which is found by name in the same module."""
    MAY_BE_FOLLOWED: ClassVar[bool] = True
    """Whether bytes after the last field are ignored.

    Requests ignore them, as in Apache Kafka. For example, librdkafka 2.16 sends three extra bytes in a Metadata v13
    request for all topics.
    """


class Response(Message):
    """The base class of responses."""

    __slots__ = ()

    KEY: ClassVar[ApiKey]


class Record(Message):
    """The base class of messages that are stored in internal topics.

    `KEY` is the number that identifies the record type in the log, or None if the type has no number.
    """

    __slots__ = ()

    KEY: ClassVar[int | None] = None
