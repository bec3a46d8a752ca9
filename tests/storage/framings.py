"""One list of records in many compressed framings, each with the verdict of Apache Kafka 4.3.1's `LogValidator`."""

import gzip
import struct
import zlib

import cramjam
import xxhash

from blumfeld.protocol.batch import HEADER_SIZE, RecordBatch
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.records import Record, build_batch, replace_payload

TIMESTAMP = 1_700_000_000_000
RECORDS = [
    Record(i, TIMESTAMP, b"order-%d" % (i % 700), b'{"item": "coffee", "quantity": %d, "paid": true}' % i)
    for i in range(1500)
]
_PLAIN = RecordBatch(build_batch(RECORDS))
DATA = bytes(build_batch(RECORDS)[HEADER_SIZE:])
FIRST, SECOND = DATA[:50_000], DATA[50_000:]
SKIPPABLE = struct.pack("<II", 0x184D2A50, 4) + b"note"
END_MARK = bytes(4)
_int = struct.Struct("<I").pack


def batch_of(name):
    """Return the batch of a case. The first word of the case's name is its codec."""
    return replace_payload(_PLAIN, Codec[name.split()[0].upper()], CASES[name])


def lz4_header(flags=0x60, block_size=0x40, extra=b"", damage=0):
    descriptor = bytes([flags, block_size]) + extra
    return _int(0x184D2204) + descriptor + bytes([xxhash.xxh32_intdigest(descriptor) >> 8 & 0xFF ^ damage])


def lz4_block(data, checksum_damage=None):
    block = bytes(cramjam.lz4.compress_block(data, store_size=False))
    checksum = b"" if checksum_damage is None else _int(xxhash.xxh32_intdigest(block) ^ checksum_damage)
    return _int(len(block)) + block + checksum


def lz4(*parts, **header):
    return lz4_header(**header) + b"".join(map(lz4_block, parts)) + END_MARK


def linked_lz4():
    compressor = cramjam.lz4.Compressor(block_linked=True)
    compressor.compress(DATA)
    return bytes(compressor.finish())


def snappy(data):
    return bytes(cramjam.snappy.compress_raw(data))


def xerial(*parts, version=1, compatible=1):
    blocks = b"".join(struct.pack(">i", len(block)) + block for block in map(snappy, parts))
    return b"\x82SNAPPY\x00" + struct.pack(">ii", version, compatible) + blocks


def member(data, flags=0, fields=b"", header_damage=0):
    plain = gzip.compress(data, 1, mtime=0)
    header = plain[:3] + bytes([flags]) + plain[4:10] + fields
    checksum = struct.pack("<H", zlib.crc32(header) & 0xFFFF ^ header_damage) if flags & 2 else b""
    return header + checksum + plain[10:]


def zstd(data):
    return bytes(cramjam.zstd.compress(data))


def zstd_with_window(exponent):
    """Return a frame of one uncompressed block that declares a window of 2 ** `exponent` bytes."""
    return _int(0xFD2FB528) + bytes([0, exponent - 10 << 3]) + _int(len(DATA) << 3 | 1)[:3] + DATA


_LZ4 = lz4(FIRST, SECOND)
_EMPTY_BLOCK = _int(1) + b"\0"
_GZIP_FIELDS = b"\2\0ab" + b"name\0" + b"comment\0"

STANDARD = {
    "lz4 independent blocks": _LZ4,
    "lz4 one large block": lz4(DATA, block_size=0x70),
    "lz4 many small blocks": lz4(*(DATA[at : at + 20] for at in range(0, len(DATA), 20))),
    "lz4 uncompressed block": lz4_header() + _int(len(FIRST) | 1 << 31) + FIRST + lz4_block(SECOND) + END_MARK,
    "lz4 block checksums": lz4_header(0x70) + lz4_block(FIRST, 0) + lz4_block(SECOND, 0) + END_MARK,
    "lz4 content checksum": lz4(FIRST, SECOND, flags=0x64) + _int(xxhash.xxh32_intdigest(DATA)),
    "lz4 content size": lz4(FIRST, SECOND, flags=0x68, extra=struct.pack("<Q", len(DATA))),
    "snappy raw": snappy(DATA),
    "snappy xerial": xerial(FIRST, SECOND),
    "snappy empty block": xerial(FIRST, b"", SECOND),
    "snappy version 0": xerial(DATA, version=0),
    "snappy negative version": xerial(DATA, version=-1),
    "snappy later version": xerial(DATA, version=2, compatible=2),
    "snappy little-endian version": xerial(DATA, version=1 << 24, compatible=1 << 24),
    "gzip one member": member(DATA),
    "gzip two members": member(FIRST) + member(SECOND),
    "gzip empty members": member(b"") + member(FIRST) + member(b"") + member(SECOND) + member(b""),
    "gzip optional fields": member(DATA, 0x1E, _GZIP_FIELDS),
    "zstd one frame": zstd(DATA),
    "zstd two frames": zstd(FIRST) + zstd(SECOND),
    "zstd empty frames": zstd(b"") + zstd(FIRST) + zstd(b"") + zstd(SECOND) + zstd(b""),
    "zstd skippable frame first": SKIPPABLE + zstd(DATA),
    "zstd skippable frame between": zstd(FIRST) + SKIPPABLE + zstd(SECOND),
    "zstd skippable frame last": zstd(DATA) + SKIPPABLE,
    "zstd window of 128 MiB": zstd_with_window(27),
}
"""The framings that Apache Kafka accepts and that follow their formats."""

TOLERATED = {
    "lz4 trailing bytes": _LZ4 + b"trailing bytes",
    "lz4 one trailing byte": _LZ4 + b"\0",
    "lz4 empty second frame": _LZ4 + lz4(),
    "lz4 surplus second frame": _LZ4 + lz4(FIRST),
    "lz4 skippable frame last": _LZ4 + SKIPPABLE,
    "lz4 wrong content checksum": lz4(FIRST, SECOND, flags=0x64) + _int(1),
    "lz4 wrong content size": lz4(FIRST, SECOND, flags=0x68, extra=struct.pack("<Q", 7)),
    "lz4 end mark with the uncompressed bit": _LZ4[:-4] + _int(1 << 31),
    "lz4 empty block last": _LZ4[:-4] + _EMPTY_BLOCK + END_MARK,
    "snappy two streams": xerial(FIRST) + xerial(SECOND),
    "snappy empty streams": xerial() + xerial(DATA) + xerial(),
    "snappy three trailing bytes": xerial(DATA) + b"end",
    "snappy second stream with a wrong magic": xerial(FIRST) + xerial(SECOND).replace(b"PPY", b"ILS", 1),
    "gzip trailing bytes": member(DATA) + b"trailing bytes that are longer than a member",
    "gzip one trailing byte": member(DATA) + b"\0",
    "gzip optional fields and padding": member(FIRST, 0x1E, _GZIP_FIELDS) + member(SECOND) + bytes(512),
    "gzip second member of 18 bytes": member(DATA) + member(FIRST)[:18],
    "gzip surplus member with a wrong header checksum": member(DATA) + member(FIRST, 2, header_damage=1),
    "gzip reserved flag": member(DATA, 0x80),
}
"""The framings that Apache Kafka accepts only because its readers ignore a part of them."""

REJECTED = {
    "lz4 linked blocks": linked_lz4(),
    "lz4 linked flag on one block": lz4(DATA, flags=0x40, block_size=0x70),
    "lz4 linked blocks with the independent flag": lz4_header(0x64) + linked_lz4()[7:],
    "lz4 two frames": lz4(FIRST) + lz4(SECOND),
    "lz4 empty first frame": lz4() + _LZ4,
    "lz4 skippable frame first": SKIPPABLE + _LZ4,
    "lz4 legacy frame": _int(0x184C2102) + lz4_block(DATA),
    "lz4 dictionary ID": lz4(FIRST, SECOND, flags=0x61, extra=_int(7)),
    "lz4 reserved flag": lz4(FIRST, SECOND, flags=0x62),
    "lz4 version 2": lz4(FIRST, SECOND, flags=0xA0),
    "lz4 reserved block size": lz4(FIRST, SECOND, block_size=0x30),
    "lz4 reserved block size bit": lz4(FIRST, SECOND, block_size=0x41),
    "lz4 block above the declared size": lz4(DATA),
    "lz4 wrong header checksum": lz4(FIRST, SECOND, damage=1),
    "lz4 wrong block checksum": lz4_header(0x70) + lz4_block(FIRST, 0) + lz4_block(SECOND, 1) + END_MARK,
    "lz4 no end mark": _LZ4[:-4],
    "lz4 truncated end mark": _LZ4[:-1],
    "lz4 no content checksum": lz4(FIRST, SECOND, flags=0x64),
    "lz4 empty block between": lz4_header() + lz4_block(FIRST) + _EMPTY_BLOCK + lz4_block(SECOND) + END_MARK,
    "lz4 empty uncompressed block between": lz4(FIRST)[:-4] + _int(1 << 31) + lz4_block(SECOND) + END_MARK,
    "lz4 nothing": b"",
    "snappy second stream of version 0": xerial(FIRST) + xerial(SECOND, version=0),
    "snappy truncated second header": xerial(DATA) + xerial()[:10],
    "snappy framing format": bytes(cramjam.snappy.compress(DATA)),
    "snappy raw with a trailing byte": snappy(DATA) + b"\0",
    "snappy two raw blocks": snappy(FIRST) + snappy(SECOND),
    "snappy trailing bytes": xerial(DATA) + b"trailing bytes",
    "snappy block of size 0": xerial(DATA) + bytes(4),
    "snappy surplus second stream": xerial(DATA) + xerial(FIRST),
    "snappy truncated block": xerial(FIRST, SECOND)[:-1],
    "snappy nothing": b"",
    "gzip surplus member": member(DATA) + member(FIRST),
    "gzip second member of 19 bytes": member(DATA) + member(FIRST)[:19],
    "gzip bytes between members": member(FIRST) + b"\0" + member(SECOND),
    "gzip wrong header checksum": member(DATA, 2, header_damage=1),
    "gzip wrong checksum": member(DATA)[:-8] + _int(1) + _int(len(DATA)),
    "gzip wrong size": member(DATA)[:-4] + _int(1),
    "gzip truncated trailer": member(DATA)[:-1],
    "gzip zlib format": zlib.compress(DATA),
    "gzip nothing": b"",
    "zstd trailing bytes": zstd(DATA) + b"trailing bytes",
    "zstd one trailing byte": zstd(DATA) + b"\0",
    "zstd surplus frame": zstd(DATA) + zstd(FIRST),
    "zstd truncated frame": zstd(DATA)[:-1],
    "zstd window of 256 MiB": zstd_with_window(28),
    "zstd nothing": b"",
}
"""The framings that Apache Kafka rejects."""

OVERLOOKED = {
    "zstd truncated second frame": zstd(DATA) + zstd(FIRST)[:20],
    "zstd truncated skippable frame": zstd(DATA) + SKIPPABLE[:-1],
}
"""The truncated data that Blumfeld rejects, and that Apache Kafka accepts if it fits into one read buffer."""

CASES = STANDARD | TOLERATED | REJECTED | OVERLOOKED
