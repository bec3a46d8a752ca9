"""The base classes for declaring protocol messages, with one class for all versions of a message.

A declaration is an annotated class whose annotations are strings (`from __future__ import annotations` is required).
`encoders.py` and `decoders.py` generate the code that serializes it. Only declarations import this module; other code
uses the classes of the same names in `schema.py`, from which the native messages of a compiled wheel also derive.

    class ProduceRequest(Request["ProduceResponse"], versions="3-13", flexible="9+"):
        transactional_id: String | None = None
        acks: Int16
        topics: Array[Topic]

        class Topic(Struct):
            name: String = field(versions="0-12", default="")
            topic_id: Uuid = field(versions="13+", default=ZERO_UUID)

The API key of a request or response follows from its name. Other messages take an optional `key`.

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

from typing import TYPE_CHECKING, Any, cast, dataclass_transform

from blumfeld.protocol import schema
from blumfeld.protocol.fields import MISSING, field
from blumfeld.protocol.keys import key_of_message

__all__ = ["Data", "Record", "Request", "Response", "Struct", "StructMeta", "field"]


@dataclass_transform(kw_only_default=True, eq_default=True, field_specifiers=(field,))
class StructMeta(type):
    """The metaclass of declarations, which turns annotations into slots and defers parsing them until first use."""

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
        if key is None and versions is not None and issubclass(cls, schema.Request | schema.Response):
            key = key_of_message(name)
        schema.describe(cast("type[Struct]", cls), declared, key, versions, flexible)
        return cls

    def __init__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **keywords: Any) -> None:
        super().__init__(name, bases, namespace)


class Struct(schema.Struct, metaclass=StructMeta):
    """The base class for declaring a group of fields inside a message."""

    unknown_tagged_fields: dict[int, bytes] | None = field(default=None)

    if not TYPE_CHECKING:

        def __init__(self, **values):
            from blumfeld.protocol.compile import make_constructor

            cls = type(self)
            cls.__init__ = make_constructor(cls)
            cls.__init__(self, **values)


class Request(Struct, schema.Request[schema.R_co]):
    """The base class for declaring a request. Declare its response in the same module."""


class Response(Struct, schema.Response):
    """The base class for declaring a response."""


class Record(Struct, schema.Record):
    """The base class for declaring the key or value of a record in an internal topic."""


class Data(Struct, schema.Message):
    """The base class for declaring a message without an API key, such as a header or a control record."""
