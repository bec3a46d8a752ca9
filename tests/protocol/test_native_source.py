"""The native messages agree with the declared ones.

Under a compiled request path, these tests check the compiled classes. Otherwise they run the generated source.
"""

import copy
import pickle
import sys
from functools import cache
from importlib import import_module
from random import Random
from types import ModuleType

import pytest

from blumfeld.kernel import REQUEST_PATH_FORM
from blumfeld.protocol import declare, native_source, schema
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.primitives import MAX_ELEMENTS, encode_unsigned_varint
from blumfeld.protocol.schema import Struct, UnsupportedFieldError

pytestmark = pytest.mark.slow


DECLARED = {
    message.__name__: (module, message)
    for module in native_source.MODULES
    for message in native_source.load_declarations(module)
}
BITS = {"Int8": 8, "Int16": 16, "Int32": 32, "Int64": 64}
SPECIAL_BYTES = (
    b"\0",
    b"\1",
    b"\2",
    b"\x7f",
    b"\x80",
    b"\xff",
    b"\xff\xff",
    b"\xff\xff\xff\xfe",
    b"\xff" * 4 + b"\x0f",
)

generated = cache(native_source.generate)


@cache
def native_module(name):
    full_name = f"blumfeld.protocol.messages.{name}"
    if REQUEST_PATH_FORM == "compiled":
        return import_module(full_name)
    module = sys.modules[f"native_{name}"] = ModuleType(f"native_{name}")
    exec(generated()[full_name], vars(module))
    return module


def both(name):
    module, declared = DECLARED[name]
    return declared, getattr(native_module(module), name)


def seeded(struct, version, random, faults):
    """Build a struct. With the probability `faults`, a field gets a value that the version may not allow."""
    values = {}
    for field in struct.fields:
        if random.random() < (0.85 if version in field.versions else faults):
            if version in field.nullable and random.random() < 0.2:
                values[field.name] = None
            elif field.is_array:
                count = 130 if field.type in BITS and random.random() < 0.1 else random.randrange(3)
                values[field.name] = [element(field.type, version, random, faults) for _ in range(count)]
            else:
                values[field.name] = element(field.type, version, random, faults)
    if random.random() < 0.15:
        tags = random.sample([3, 5, 127, 128, 20000, 2**32 - 1], random.randrange(3))
        values["unknown_tagged_fields"] = {tag: random.randbytes(random.choice([0, 3, 200])) for tag in tags}
    return struct(**values)


def element(kind, version, random, faults):
    if isinstance(kind, type):
        return seeded(kind, version, random, faults)
    is_fault = random.random() < faults
    if kind in BITS:
        limit = 2 ** (BITS[kind] - 1)
        legal = [0, -1, -113, -limit, limit - 1, limit // 2, -limit // 2, random.randrange(-limit, limit)]
        return random.choice([limit, -limit - 1, 2**70] if is_fault else legal)
    if kind == "String":
        long = ["x" * 32767] if random.random() < 0.05 else []
        return random.choice(["é" * 16384] if is_fault else ["", "orders", "größe ✓", "x" * 126, "y" * 127, *long])
    if kind == "Uuid":
        return random.randbytes(random.choice([0, 15, 17]) if is_fault else 16)
    if kind == "Records":
        size = random.choice([0, 1, 70, 300, 1100, 4095, 4096, 4097])
        return random.choice([bytes, bytearray, memoryview])(random.randbytes(size))
    return random.random() < 0.5


def mutated(data, random):
    data = bytearray(data)
    for _ in range(random.randint(1, 2)):
        at = min(random.randint(0, len(data)), random.choice([60, len(data)]) - random.randrange(12), len(data))
        piece = random.choice([*SPECIAL_BYTES, random.randbytes(1), b""])
        data[at : at + random.choice([len(piece), len(piece), 0, 1, len(data)])] = piece
    return bytes(data)


def plain(value):
    """Convert a message to built-in types, in which each value is paired with its type."""
    if isinstance(value, Struct):
        return [plain(getattr(value, field.name)) for field in value.fields], value.unknown_tagged_fields or None
    return [plain(item) for item in value] if isinstance(value, list) else (type(value), value)


def outcome(error_type, function, *arguments):
    try:
        return plain(function(*arguments))
    except error_type:
        return "rejected"


@pytest.mark.parametrize("name", DECLARED)
@pytest.mark.parametrize("seeds", [6, pytest.param(400, marks=[pytest.mark.full, pytest.mark.slow])])
def test_codecs_agree_on_seeded_and_mutated_messages(name, seeds):
    declared, native = both(name)
    for version in declared.VERSIONS.all:
        for seed in range(seeds):
            case = f"{name} v{version} seed {seed}"
            faults = 0.08 * (seed % 2)
            expected, actual = (seeded(message, version, Random(case), faults) for message in (declared, native))
            assert plain(actual) == plain(expected), case
            encoded = outcome(UnsupportedFieldError, expected.encode, version)
            assert outcome(UnsupportedFieldError, actual.encode, version) == encoded, case
            if encoded == "rejected":
                continue
            assert actual.encode_parts(version) == expected.encode_parts(version) or len(encoded[1]) > 65536, case
            random = Random(case)
            for data in (encoded[1], *(mutated(encoded[1], random) for _ in range(12))):
                start = random.choice([0, 0, 3])
                arguments = random.choice([bytes, bytearray, memoryview])(bytes(start) + data), version, start
                decoded = outcome(ProtocolError, declared.decode, *arguments)
                assert outcome(ProtocolError, native.decode, *arguments) == decoded, (case, data.hex())


def description(struct):
    def describe(field):
        is_struct = isinstance(field.type, type)
        found = {name: getattr(field, name) for name in field.__slots__}
        if is_struct:
            found.update(type=description(field.type), default=field.default is field.type)
        return found

    return struct.__qualname__, [describe(field) for field in struct.fields]


@pytest.mark.parametrize("name", DECLARED)
def test_classes_have_the_declared_constants_fields_and_names(name):
    declared, native = both(name)
    assert not isinstance(native, declare.StructMeta)
    assert description(native) == description(declared)
    for constant in ("KEY", "VERSIONS", "FLEXIBLE", "MAY_BE_FOLLOWED"):
        assert repr(getattr(native, constant)) == repr(getattr(declared, constant))
    for base in (schema.Request, schema.Response, schema.Record, schema.Message):
        assert isinstance(native(), base) == issubclass(declared, base)
    module = native_module(DECLARED[name][0])
    if issubclass(declared, schema.Request):
        assert native.RESPONSE is getattr(module, declared.RESPONSE.__name__)
    for flat_name, struct in vars(sys.modules[declared.__module__]).items():
        if isinstance(struct, type) and struct.__qualname__.startswith(f"{name}."):
            nested = module
            for part in struct.__qualname__.split("."):
                nested = getattr(nested, part)
            assert nested is getattr(module, flat_name)


@pytest.mark.parametrize("name", DECLARED)
def test_instances_compare_print_and_copy_like_declared_ones(name):
    declared, native = both(name)
    version = declared.VERSIONS.high
    expected, actual = (seeded(message, version, Random(name), 0) for message in (declared, native))
    assert repr(native()) == repr(declared())
    assert native.decoder(version)(b"?" + expected.encode(version), 1) == native.decode(actual.encode(version), version)
    assert actual != native()
    assert copy.copy(actual) == actual
    assert copy.copy(actual) is not actual
    assert pickle.loads(pickle.dumps(native())) == copy.deepcopy(native()) == native()
    with pytest.raises(TypeError):
        hash(actual)


@pytest.mark.parametrize("name", DECLARED)
def test_unknown_versions_are_rejected(name):
    declared, native = both(name)
    for version in (declared.VERSIONS.low - 1, declared.VERSIONS.high + 1, 2**70):
        with pytest.raises(ProtocolError, match=f"has no version {version}"):
            native.decode(bytes(100), version)
        with pytest.raises(UnsupportedFieldError, match=f"has no version {version}"):
            native().encode(version)


def test_default_struct_is_shared_and_immutable_and_default_array_is_new():
    partition = native_module("produce").ProduceResponsePartition
    first, second = partition(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER), partition()
    assert first.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert first.record_errors is not second.record_errors
    assert first.current_leader is second.current_leader
    with pytest.raises(AttributeError, match="shared default"):
        first.current_leader.leader_id = 1
    first.current_leader = partition.LeaderIdAndEpoch()
    first.current_leader.leader_id = 1
    assert (first.current_leader.leader_id, second.current_leader.leader_id) == (1, -1)


def test_records_are_not_copied():
    request = native_module("produce").ProduceRequest
    records = bytes(5000)
    partitions = [request.Topic.Partition(records=records), request.Topic.Partition(records=b"small")]
    parts = request(topic_data=[request.Topic(partition_data=partitions)]).encode_parts(9)
    assert parts[1] is records
    frame = bytearray(b"".join(parts))
    assert all(found.records.obj is frame for found in request.decode(frame, 9).topic_data[0].partition_data)


def test_large_message_is_encoded_in_parts():
    def build(response):
        partitions = [response.Topic.Partition(partition_index=index) for index in range(12_000)]
        return response(topics=[response.Topic(name="orders", partitions=partitions)])

    expected, actual = map(build, both("OffsetCommitResponse"))
    assert len(actual.encode_parts(8)) > 1
    assert actual.encode(8) == expected.encode(8)


@pytest.mark.parametrize(
    ("start", "count", "reason"),
    [
        (bytes(7), MAX_ELEMENTS + 2, f"topic_data: 1000001 elements exceed the limit of {MAX_ELEMENTS}"),
        (bytes(7) + b"\1", MAX_ELEMENTS + 1, f"tagged fields: 1000001 elements exceed the limit of {MAX_ELEMENTS}"),
        (b"", 32769, "a string is longer than 32767 bytes"),
    ],
)
def test_limits_apply_even_if_the_frame_is_large_enough(start, count, reason):
    for request in both("ProduceRequest"):
        with pytest.raises(ProtocolError, match=f"^ProduceRequest v9: {reason}$"):
            request.decode(start + encode_unsigned_varint(count) + bytes(3 * MAX_ELEMENTS), 9)


def test_declaration_with_an_unsupported_feature_fails_the_build(monkeypatch):
    monkeypatch.setattr(native_source, "MODULES", ("metadata",))
    with pytest.raises(NotImplementedError, match=r"MetadataRequest: .* field name\. Add .* or remove .* MODULES"):
        native_source.generate()
