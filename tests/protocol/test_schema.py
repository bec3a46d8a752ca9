"""Tests for message declarations: slots, defaults, version ranges and request-response links."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest

from blumfeld.protocol.declare import Data, Record, Request, Response, Struct, StructMeta, field
from blumfeld.protocol.fields import NO_VERSIONS, VersionRange, parse_versions
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import ZERO_UUID, Array, Bool, Bytes, Float64, Int16, Int32, Records, String, Uuid
from tests.helpers.call_counts import count_calls


class LikeRequest(Request, key=ApiKey.METADATA, versions="1-12", flexible="9+"):
    """A request declared in the same way as in a message module."""

    topic: String
    retries: Int32 = 5
    inner: Inner
    items: Array[Inner.Deep] | None = None

    class Inner(Struct):
        number: Int16

        class Deep(Struct):
            flag: Bool = True


class LikeResponse(Response, key=ApiKey.METADATA, versions="1-12", flexible="9+"):
    """The response to `LikeRequest`."""

    error_code: Int16


class LateResponse(Response, key=ApiKey.FETCH, versions="0"):
    """A response declared before its request."""


class LateRequest(Request, key=ApiKey.FETCH, versions="0"):
    """A request declared after its response."""


class Defaults(Data, versions="0-9", flexible="1+"):
    flag: Bool
    number: Int32
    ratio: Float64
    text: String
    blob: Bytes
    uuid: Uuid
    records: Records
    maybe_records: Records | None
    maybe_text: String | None
    no_text: String | None = None
    items: Array[Int32]
    maybe_items: Array[Int32] | None
    no_items: Array[Int32] | None = None
    inner: LikeRequest.Inner


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("3", VersionRange(3, 3)),
        ("3-13", VersionRange(3, 13)),
        ("9+", VersionRange(9, 32767)),
        ("none", NO_VERSIONS),
    ],
)
def test_version_ranges_are_parsed_from_kafka_notation(text: str, expected: VersionRange) -> None:
    assert parse_versions(text) == expected


def test_version_range_supports_membership_and_unpacking() -> None:
    low, high = LikeRequest.VERSIONS
    assert (low, high) == (1, 12)
    assert 1 in LikeRequest.VERSIONS
    assert 12 in LikeRequest.VERSIONS
    assert 0 not in LikeRequest.VERSIONS
    assert 13 not in LikeRequest.VERSIONS
    assert list(VersionRange(2, 4).all) == [2, 3, 4]
    assert 0 not in NO_VERSIONS
    assert (str(VersionRange(0, 3)), str(VersionRange(2, 2))) == ("0-3", "2")


def test_request_class_exposes_key_versions_and_response() -> None:
    assert LikeRequest.KEY is ApiKey.METADATA
    assert LikeRequest.FLEXIBLE == 9
    assert LikeRequest.RESPONSE is LikeResponse
    assert LateRequest.RESPONSE is LateResponse
    assert LateRequest.FLEXIBLE is None


def test_field_defaults_match_kafka() -> None:
    instance = Defaults()  # type: ignore[call-arg]  # The type checker requires the fields without an explicit default.
    assert instance.flag is False
    assert (instance.number, instance.ratio, instance.text, instance.blob) == (0, 0.0, "", b"")
    assert instance.uuid == ZERO_UUID
    assert instance.records == b""
    assert instance.maybe_records is None
    assert instance.maybe_text == ""
    assert instance.no_text is None
    assert instance.items == []
    assert instance.maybe_items == []
    assert instance.no_items is None
    assert instance.inner.number == 0
    assert instance.unknown_tagged_fields is None


def test_default_lists_are_unshared_and_default_structs_are_immutable() -> None:
    one, other = Defaults(), Defaults()  # type: ignore[call-arg]  # as above
    one.items.append(1)
    assert other.items == []
    assert one.inner is other.inner
    with pytest.raises(AttributeError, match="shared default"):
        one.inner.number = 3
    one.inner = LikeRequest.Inner(number=3)
    assert other.inner.number == 0


def test_default_struct_equals_a_constructed_one() -> None:
    assert Defaults().inner == LikeRequest.Inner(number=0)  # type: ignore[call-arg]  # as above
    assert LikeRequest.Inner(number=0) == Defaults().inner  # type: ignore[call-arg]  # as above
    assert isinstance(Defaults().inner, LikeRequest.Inner)  # type: ignore[call-arg]  # as above


def test_undeclared_fields_and_positional_arguments_are_rejected() -> None:
    instance: Any = LikeRequest(topic="t", inner=LikeRequest.Inner(number=1))
    with pytest.raises(AttributeError):
        instance.tpoic = "x"
    with pytest.raises(TypeError):
        LikeRequest(tpoic="x")  # type: ignore[call-arg]  # a typing error on purpose
    with pytest.raises(TypeError):
        LikeRequest("positional")  # type: ignore[arg-type, call-arg]  # a typing error on purpose


def test_equality_is_by_fields_and_class() -> None:
    one = LikeRequest(topic="t", inner=LikeRequest.Inner(number=1))
    other = LikeRequest(topic="t", inner=LikeRequest.Inner(number=1))
    assert one == other
    other.unknown_tagged_fields = {1: b""}
    assert one != other
    assert one != "t"
    assert LikeRequest.Inner.Deep() != LateRequest()
    with pytest.raises(TypeError):
        hash(one)


def test_repr_hides_payloads() -> None:
    instance = Defaults(  # type: ignore[call-arg]  # as above
        blob=b"b" * 33, records=memoryview(bytes(1000)), text="short"
    )
    assert "blob=<33 bytes>" in repr(instance)
    assert "records=<1000 bytes>" in repr(instance)
    assert "text='short'" in repr(instance)
    assert "unknown_tagged_fields" not in repr(instance)
    assert repr(LikeRequest.Inner.Deep()) == "LikeRequest.Inner.Deep(flag=True)"


def test_fields_are_listed_in_wire_order() -> None:
    assert [one.name for one in LikeRequest.fields] == ["topic", "retries", "inner", "items"]
    assert LikeRequest.fields[2].type is LikeRequest.Inner
    assert LikeRequest.fields[3].type is LikeRequest.Inner.Deep
    assert LikeRequest.fields[3].is_array


def test_record_type_key_is_optional() -> None:
    class TopicLike(Record, key=2, versions="0", flexible="0+"):
        name: String

    class Keyless(Record, versions="0"):
        name: String

    assert TopicLike.KEY == 2
    assert Keyless.KEY is None


@pytest.mark.parametrize(
    ("annotation", "given", "reason"),
    [
        ("Int23", None, "neither a primitive nor a Struct"),
        ("dict[str, int]", None, "not a valid field type"),
        ("Array[Array[Int32]]", None, "not a valid field type"),
        ("String", field(nullable="1+"), "does not allow None"),
    ],
)
def test_invalid_declaration_fails_on_first_use(annotation: str, given: Any, reason: str) -> None:
    namespace: dict[str, Any] = {"__annotations__": {"wrong": annotation}, "__module__": __name__}
    if given is not None:
        namespace["wrong"] = given
    instance = StructMeta("Wrong", (Struct,), namespace)
    with pytest.raises(TypeError, match=reason):
        instance()


def test_declaring_a_class_does_not_parse_its_fields() -> None:
    def declare(fields: int) -> None:
        namespace = {
            "__annotations__": {f"field_{n}": "Array[Int32] | None" for n in range(fields)},
            "__module__": __name__,
            "__qualname__": "Cheap",
        }
        StructMeta("Cheap", (Data,), namespace, versions="0-3")

    assert count_calls(declare, 100) < 500  # about three calls per field


@pytest.mark.slow
def test_declarations_do_not_import_the_compiler() -> None:
    code = (
        "import sys; import blumfeld.protocol.messages.produce; "
        "print([name for name in ('compile', 'decoders', 'encoders') if 'blumfeld.protocol.' + name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
