"""Compares the compiled kernel with the interpreted one, and both with `record_oracle`, on mutated batches."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import blumfeld.kernel
from blumfeld.protocol.batch import APPEND_TIME_FLAG, HEADER, HEADER_SIZE, CorruptBatch, RecordBatch
from blumfeld.protocol.checksum import crc32c
from blumfeld.protocol.primitives import encode_varint
from blumfeld.protocol.records import Header, Record, read_record_fields, read_records
from tests.kernel import record_oracle

EDGES = [sign * (2**bits + step) for bits in (0, 6, 13, 30, 31, 61, 62) for sign in (1, -1) for step in (-1, 0, 1)]
EDGES += [2**63 - 1, -(2**63)]
"""Values at which a varint grows, or at which 32-bit, 63-bit (mypyc's unboxed integers) or 64-bit arithmetic wraps."""


def _interpreted_kernel() -> ModuleType:
    """Run `source.py` itself. In a compiled wheel, importing it gives the compiled form."""
    spec = spec_from_file_location("interpreted_kernel", Path(blumfeld.kernel.__file__).with_name("source.py"))
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


source = _interpreted_kernel()


def _field(rng: random.Random) -> bytes | None:
    return rng.choice((None, b"", b"a", b"b", b"c" * 63, b"d" * 64, rng.randbytes(rng.choice((3, 45, 300, 9000)))))


def _records(rng: random.Random) -> list[Record]:
    count = 300 if rng.random() < 0.01 else rng.randint(1, 4)
    return [
        Record(
            index if rng.random() < 0.9 else rng.choice(EDGES[:24]),
            rng.choice((0, index, rng.choice(EDGES))) if index else 0,
            _field(rng),
            _field(rng),
            tuple(Header(rng.choice(("h", "", "thé", "h" * 64)), _field(rng)) for _ in range(rng.choice((0, 0, 1, 3)))),
        )
        for index in range(count)
    ]


def _mutated_payload(rng: random.Random, records: list[Record]) -> tuple[bytes, int]:
    """Return the payload of a valid or mutated batch, and its declared record count."""
    data, count = bytearray(record_oracle.encode_records(records, 0, 0)), len(records)
    for _ in range(rng.choice((0, 1, 1, 3))):
        at = rng.randrange(min(len(data), rng.choice((12, 100, 10**6))) + 1)
        piece = rng.choice((b"", rng.randbytes(1), encode_varint(rng.choice(EDGES)), b"\xff" * rng.randint(1, 11)))
        data[at : at + rng.choice((0, 1, 1, 1, 10**6))] = piece
    return bytes(data), count if rng.random() < 0.9 else rng.choice((count - 1, count + 1, -1, 2**31 - 1))


def _outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    pauses: list[None] = []
    try:
        return function(*arguments, lambda: pauses.append(None)), len(pauses)
    except ValueError as error:
        return str(error)


def _record_results(kernel: ModuleType, data: bytes, count: int, numbers: list[int]) -> list[Any]:
    base, low, high, offset = numbers
    offsets = {b"a": offset + 1}
    long_keys: list[Any] = []

    def put(key: bytes, key_offset: int) -> bool:
        long_keys.append((key, key_offset))
        return len(long_keys) < 3

    checked = _outcome(kernel.check_records, data, 0, count)
    kept = _outcome(kernel.filter_records, data, count, offset, offset + 2, low > 0, offsets, 40, len)
    results = [
        checked,
        kept,
        _outcome(kernel.find_timestamp, data, count, base, low, 1),
        _outcome(kernel.max_timestamp, data, count, base),
        _outcome(kernel.map_keys, data, count, offset, high, offsets, 40, put),
        offsets,
        long_keys,
    ]
    if not isinstance(kept, str):
        results.append(kernel.timestamp_deltas(kept[0][0]))
    if not isinstance(checked, str):
        results.append(_outcome(kernel.find_invalid_records, data, count, base, low, high, low > 0, 2))
        results.append(_outcome(kernel.renumber_records, data, count))
    return results


def _small_batch_results(kernel: ModuleType, data: bytes, count: int, numbers: list[int]) -> list[Any]:
    base, low, high, offset = numbers
    header = HEADER.pack(base, HEADER_SIZE - 12 + len(data), 0, 2, 0, 0, high % 3, 5, 6, -1, -1, -1, count)
    batch = bytearray(header + data)
    batch[17:21] = crc32c(batch[21:]).to_bytes(4, "big")
    intact = b"".join(((base + 2 * number) % 2**64).to_bytes(8, "big") + batch[8:] for number in range(4))
    batch[low % HEADER_SIZE] ^= 1 << high % 8
    chunk = intact + (batch if offset % 2 else intact[: high % len(batch)])
    offsets = {b"a": offset}
    calls: list[Any] = []

    def record(*arguments: Any) -> bool:
        calls.append(arguments)
        return len(calls) < 4

    mapped = kernel.map_small_batches(chunk, 0, low, offsets, 40, record, crc32c, record, record)
    filtered = kernel.filter_small_batches(
        chunk, 0, low, high, {offset}, offsets, 40, len, record, crc32c, record, record
    )
    return [mapped, filtered, offsets, calls]


def _recovery_results(kernel: ModuleType, seed: int) -> list[Any]:
    rng = random.Random(seed)
    offset = first = rng.choice(EDGES)
    data = memoryview(bytes(HEADER_SIZE))
    batches = []
    for number in range(12):
        header = [offset, 49, 0, 2, crc32c(data[21:]), 0, 1, 5, 6, rng.choice((-1, 7, 2**63 - 1)), 0, number, 2]
        if rng.random() < 0.2:
            header[rng.randrange(len(header))] = rng.choice(EDGES)
        batches.append((number * HEADER_SIZE, tuple(header), data))
        offset += 2
    indexed: list[Any] = []
    plain = kernel.PlainBatches(first, first + 20, 1, crc32c, lambda *entry: indexed.append(entry))
    return [plain.recover(iter(batches), 0), plain.next_offset, plain.end, plain.recent, indexed]


def _batch(data: bytes, count: int, offset: int = 0, timestamp: int = 0, append_time: int | None = None) -> RecordBatch:
    size, flags = HEADER_SIZE - 12 + len(data), 0 if append_time is None else APPEND_TIME_FLAG
    header = HEADER.pack(offset, size, 0, 2, 0, flags, 0, timestamp, append_time or 0, -1, -1, -1, count)
    return RecordBatch(header + data)


class Decoded(NamedTuple):
    """The records that a parser has yielded, and whether an error followed them."""

    records: list[Any]
    is_corrupt: bool


def _drain(records: Iterator[Any], error: type[Exception] = CorruptBatch) -> Decoded:
    found: list[Any] = []
    try:
        found.extend(records)  # keeps those before an error
    except error:
        return Decoded(found, is_corrupt=True)
    return Decoded(found, is_corrupt=False)


def check_decoding(
    kernel: ModuleType, data: bytes, count: int, offset: int = 0, timestamp: int = 0, append_time: int | None = None
) -> Decoded:
    """Assert that `kernel`, the source and both readers decode a payload as the oracle does. Return the result."""
    batch = _batch(data, count, offset, timestamp, append_time)
    expected = _drain(record_oracle.read_records(batch))
    for read in (read_records, read_record_fields):
        assert _drain(read(batch)) == expected, read.__name__
    if 0 <= count <= len(data):  # the readers reject any other count before they call the kernel
        for form in (kernel, source):
            records = form.decode_records(data, count, offset, timestamp, append_time, Header)
            assert _drain(records, ValueError) == expected, form.__name__
    return expected


def _check_encoding(kernel: ModuleType, records: list[Record], offset: int, timestamp: int) -> None:
    """Assert that `kernel` and the source encode records as the oracle does, with the given bases."""
    moved = [each._replace(offset=offset + each.offset, timestamp=timestamp + each.timestamp) for each in records]
    outcome = _outcome(kernel.encode_records, moved, offset, timestamp)
    assert outcome == _outcome(source.encode_records, moved, offset, timestamp)
    assert outcome[0] == record_oracle.encode_records(moved, offset, timestamp)


def _read(data: bytes, count: int) -> list[Record] | None:
    records, is_corrupt = _drain(record_oracle.read_records(_batch(data, count)))
    return None if is_corrupt else records


def _check_against_reader(data: bytes, count: int, results: list[Any]) -> bool:
    """Assert that the kernel accepts and summarizes a batch as the oracle does. Return whether it is valid."""
    records = _read(data, count)
    assert (records is None) == isinstance(results[0], str)
    if records is None:
        return False
    timestamps = [record.timestamp for record in records]
    has_keys = all(record.key is not None for record in records)
    is_sequential = [record.offset for record in records] == list(range(count))
    assert results[0][0] == (min(timestamps), max(timestamps), has_keys, is_sequential)
    assert _read(results[-1][0], count) == [record._replace(offset=index) for index, record in enumerate(records)]
    return True


def compare(kernel: ModuleType, seed: int, batches: int) -> Counter[str]:
    """Assert that `kernel`, the source and the oracle agree on `batches` inputs. Count the valid and invalid ones."""
    rng = random.Random(seed)
    tally: Counter[str] = Counter()
    for number in range(batches):
        records = _records(rng)
        data, count = _mutated_payload(rng, records)
        numbers = rng.choices(EDGES, k=4)
        offset, timestamp, append_time = rng.choices(EDGES, k=3)
        try:
            _check_encoding(kernel, records, offset, timestamp)
            check_decoding(kernel, data, count, offset, timestamp, rng.choice((None, append_time)))
            results = _record_results(kernel, data, count, numbers)
            assert results == _record_results(source, data, count, numbers)
            small = _small_batch_results(kernel, data, count, numbers)
            assert small == _small_batch_results(source, data, count, numbers)
            assert _recovery_results(kernel, seed + number) == _recovery_results(source, seed + number)
            if count > 0:
                tally["valid" if _check_against_reader(data, count, results) else "invalid"] += 1
        except Exception as error:
            error.add_note(f"seed {seed}, batch {number}")
            raise
    return tally
