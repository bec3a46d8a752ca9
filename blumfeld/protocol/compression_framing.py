"""The differences between Kafka's Java readers and the compression libraries in the framing of compressed records.

| Codec  | Only the library accepts                         | Only Kafka accepts                                      |
|--------|--------------------------------------------------|---------------------------------------------------------|
| lz4    | Linked blocks, a dictionary ID, further frames   | Bytes after the frame, a wrong content size or checksum |
| snappy |                                                  | Concatenated xerial streams, up to three trailing bytes |
| gzip   |                                                  | Bytes after the last member, reserved flags             |

Both accept the same complete zstd frames. Kafka can also overlook a truncated frame after a complete one, depending on
where its read buffer ends. Blumfeld always rejects such data.

Each `standardize` function returns the part of its input that Kafka reads, in a framing that every client can read. It
changes no compressed block, and it leaves the detection of corrupt blocks to the library.

Invariant: every loop over blocks or members lets other threads run, which compiled code does not do by itself.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from struct import Struct
from typing import Final

from blumfeld.kernel import let_threads_run, mypyc_attr
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import Buffer


@mypyc_attr(native_class=False)
class CorruptCompression(ProtocolError):
    """The compressed data is corrupt, or it exceeds the size limit when decompressed."""


@mypyc_attr(native_class=False)
class UnsupportedFraming(CorruptCompression):
    """The compressed data uses a feature of its format that Kafka's Java clients cannot read."""


SNAPPY_MAGIC: Final = b"\x82SNAPPY\x00"
SNAPPY_HEADER: Final = SNAPPY_MAGIC + Struct(">ii").pack(1, 1)
"""The xerial header: the magic bytes, the writer's version and the oldest compatible reader version."""
SNAPPY_SIZE: Final = Struct(">i")

_LZ4_START: Final = Struct("<IB")
_LZ4_SIZE: Final = Struct("<I")
_unpack_lz4_word: Final = _LZ4_SIZE.unpack_from
_LZ4_MAGIC: Final = 0x184D2204
_LZ4_SKIPPABLE_MAGICS: Final = range(0x184D2A50, 0x184D2A60)
_LZ4_INDEPENDENT: Final = 0x20
_LZ4_BLOCK_CHECKSUM: Final = 0x10
_LZ4_CONTENT_SIZE: Final = 0x08
_LZ4_CONTENT_CHECKSUM: Final = 0x04
_LZ4_DICTIONARY: Final = 0x01
_LZ4_UNCOMPRESSED: Final = 1 << 31
_LZ4_ONE_LITERAL: Final = 0x10
_LZ4_END_MARK: Final = bytes(4)
_LZ4_VERSION: Final = 0x40
_LZ4_MAX_BLOCK_BYTES: Final = {0x40: 64 << 10, 0x50: 256 << 10, 0x60: 1 << 20, 0x70: 4 << 20}
_LZ4_SHORT_HEADER_BYTES: Final = 7
_LZ4_MIN_BUFFER_BYTES: Final = 64 << 10
_LZ4_RATIO_GUESS: Final = 8

_GZIP_HEADER: Final = b"\x1f\x8b\x08" + bytes(7)
_GZIP_HEADER_CHECKSUM: Final = 0x02
_GZIP_EXTRA: Final = 0x04
_GZIP_NAME: Final = 0x08
_GZIP_COMMENT: Final = 0x10
_GZIP_TRAILER_BYTES: Final = 8
_GZIP_IGNORED_BYTES: Final = 18
"""Java's reader does not look for another member in this many remaining bytes."""
_GZIP_PIECE_BYTES: Final = 1024
"""The compressed size that is inflated at a time. A piece expands to at most about 1 MiB."""


def is_standard_lz4(data: Buffer, on_block: Callable[[], None] | None = None) -> bool:
    """Return whether `data` is exactly one lz4 frame, all of which Kafka reads. Raises CorruptCompression.

    This reads only the frame's flags and block sizes, and calls `on_block` for each block.
    """
    return _scan_lz4(data, on_block or let_threads_run)[2]


def decompress_lz4_blocks(data: Buffer, max_bytes: int) -> bytes | None:
    """Decompress a frame that has passed `is_standard_lz4` block by block, into buffers of `max_bytes` in total.

    This avoids the copies that the library's frame reader makes. Return None if the frame has a rare option, is corrupt
    or needs larger buffers. The frame reader then decides.
    """
    import cramjam
    import xxhash

    flags, max_block_bytes = data[4], _LZ4_MAX_BLOCK_BYTES.get(data[5])
    if flags & ~_LZ4_CONTENT_CHECKSUM != _LZ4_VERSION | _LZ4_INDEPENDENT or max_block_bytes is None:
        return None
    if _lz4_header_checksum(bytes(data[4:6])) != data[6]:
        return None
    blocks, position = [], _LZ4_SHORT_HEADER_BYTES
    while size := _lz4_word(data, position):
        capacity = min(max_block_bytes, max(_LZ4_MIN_BUFFER_BYTES, size * _LZ4_RATIO_GUESS))
        max_bytes -= capacity
        if size > max_block_bytes or max_bytes < 0:  # The size of an uncompressed block has its highest bit set.
            return None
        position += _LZ4_SIZE.size + size
        try:  # `decompress_block_into` would also accept a block with a size prefix, which no client can read.
            blocks.append(cramjam.lz4.decompress_block(_LZ4_SIZE.pack(capacity) + data[position - size : position]))
        except cramjam.DecompressionError:
            return None
    content = b"".join(blocks)
    if flags & _LZ4_CONTENT_CHECKSUM and _lz4_word(data, position + _LZ4_SIZE.size) != xxhash.xxh32_intdigest(content):
        return None
    return content


def _lz4_word(data: Buffer, position: int) -> int:
    """Return the block size or checksum at `position`."""
    fields: tuple[int, ...] = _unpack_lz4_word(data, position)
    return fields[0]


def standardize_lz4(data: Buffer) -> bytes:
    """Return the first lz4 frame of `data` without its content size and checksum. Raises CorruptCompression."""
    start, end, _ = _scan_lz4(data, let_threads_run)
    descriptor = bytes(data[4 : start - 1])
    if _lz4_header_checksum(descriptor) != data[start - 1]:
        raise CorruptCompression("lz4: the checksum of the frame header is wrong")
    descriptor = bytes([descriptor[0] & ~(_LZ4_CONTENT_SIZE | _LZ4_CONTENT_CHECKSUM), descriptor[1]])
    return b"".join((data[:4], descriptor, bytes([_lz4_header_checksum(descriptor)]), data[start:end], _LZ4_END_MARK))


@lru_cache(maxsize=16)
def _lz4_header_checksum(descriptor: bytes) -> int:
    import xxhash

    digest: int = xxhash.xxh32_intdigest(descriptor)
    return digest >> 8 & 0xFF


def _scan_lz4(data: Buffer, on_block: Callable[[], None]) -> tuple[int, int, bool]:
    """Return the start and end of the blocks that Kafka reads, and whether `data` is one standard frame."""
    length = len(data)
    magic, flags = _LZ4_START.unpack_from(data) if length >= _LZ4_START.size else (0, 0)
    if magic != _LZ4_MAGIC:
        if magic in _LZ4_SKIPPABLE_MAGICS:
            raise UnsupportedFraming("Kafka's clients cannot read a skippable lz4 frame. Write one ordinary frame")
        raise CorruptCompression("lz4: the data does not start with a frame header")
    if not flags & _LZ4_INDEPENDENT:
        raise UnsupportedFraming(
            "Kafka's clients cannot read linked lz4 blocks. Write independent blocks (python-lz4: block_linked=False)"
        )
    if flags & _LZ4_DICTIONARY:
        raise UnsupportedFraming("Kafka's clients cannot read an lz4 frame with a dictionary ID. Use no dictionary")
    start = position = 15 if flags & _LZ4_CONTENT_SIZE else _LZ4_SHORT_HEADER_BYTES
    block_overhead = 8 if flags & _LZ4_BLOCK_CHECKSUM else 4
    end_bytes = 8 if flags & _LZ4_CONTENT_CHECKSUM else 4
    while position + end_bytes <= length:
        size = _lz4_word(data, position)
        if size in (0, _LZ4_UNCOMPRESSED):
            return start, position, size == 0 and position + end_bytes == length
        end = position + block_overhead + (size & ~_LZ4_UNCOMPRESSED)
        if size == 1 and end <= length and data[position + _LZ4_SIZE.size] < _LZ4_ONE_LITERAL:
            return start, position, False  # Kafka takes an empty block for the end of the data.
        position = end
        on_block()
    raise CorruptCompression("lz4: the frame is truncated")


def standardize_snappy(data: bytes) -> bytes:
    """Return the blocks of concatenated xerial streams as one stream. Raises CorruptCompression."""
    if not data.startswith(SNAPPY_MAGIC):
        return data
    position = len(SNAPPY_HEADER)
    result = bytearray(data[:position])
    while len(data) - position >= SNAPPY_SIZE.size:
        let_threads_run()
        if data.startswith(SNAPPY_MAGIC[: SNAPPY_SIZE.size], position):
            if len(data) - position < len(SNAPPY_HEADER):
                raise CorruptCompression("snappy: the header of a concatenated stream is truncated")
            version = SNAPPY_SIZE.unpack_from(data, position + len(SNAPPY_MAGIC))[0]
            if version < 1 and data.startswith(SNAPPY_MAGIC, position):
                raise CorruptCompression("snappy: the version of a concatenated stream is below 1")
            position += len(SNAPPY_HEADER)
        else:
            end = position + SNAPPY_SIZE.size + snappy_block_size(data, position)
            result += data[position:end]
            position = end
    return bytes(result)


def snappy_block_size(data: Buffer, position: int) -> int:
    """Return the size of the xerial block whose size prefix is at `position`. Raises CorruptCompression."""
    remaining = len(data) - position - SNAPPY_SIZE.size
    if remaining < 0:
        raise CorruptCompression("snappy: the size prefix of a block is truncated")
    size: int = SNAPPY_SIZE.unpack_from(data, position)[0]
    if not 0 < size <= remaining:
        raise CorruptCompression(f"snappy: invalid block size {size} with {remaining} bytes remaining")
    return size


def standardize_gzip(data: bytes, max_bytes: int) -> bytes:
    """Return the gzip members of `data` with minimal headers. Raises CorruptCompression.

    Only inflating a member shows where it ends. The output is discarded, and is limited to `max_bytes` in total.
    """
    import zlib

    result, position, inflated = bytearray(), 0, 0
    while len(data) - position > _GZIP_IGNORED_BYTES and (start := _gzip_header_end(data, position)) is not None:
        inflater, position = zlib.decompressobj(-zlib.MAX_WBITS), start
        while not inflater.eof:
            piece = data[position : position + _GZIP_PIECE_BYTES]
            if not piece:
                raise CorruptCompression("gzip: a member is truncated")
            try:
                inflated += len(inflater.decompress(piece))
            except zlib.error as error:
                raise CorruptCompression(f"gzip: {error}") from None
            if inflated > max_bytes:
                raise size_limit_error(max_bytes)
            position += len(piece) - len(inflater.unused_data)
        position += _GZIP_TRAILER_BYTES
        result += _GZIP_HEADER + data[start:position]
    return bytes(result) or data


def _gzip_header_end(data: bytes, start: int) -> int | None:
    """Return the position after the gzip member header at `start`, or None if there is no valid header."""
    import zlib

    if not data.startswith(_GZIP_HEADER[:3], start):
        return None
    flags, position = data[start + 3], start + len(_GZIP_HEADER)
    if flags & _GZIP_EXTRA:
        position += 2 + int.from_bytes(data[position : position + 2], "little")
    for text in (_GZIP_NAME, _GZIP_COMMENT):
        if flags & text and not (position := data.find(0, position) + 1):
            return None
    if flags & _GZIP_HEADER_CHECKSUM:
        if data[position : position + 2] != (zlib.crc32(data[start:position]) & 0xFFFF).to_bytes(2, "little"):
            return None
        position += 2
    return position if position <= len(data) else None


def size_limit_error(max_bytes: int) -> CorruptCompression:
    return CorruptCompression(f"the records decompress to more than {max_bytes} bytes")
