"""Tests how `blumfeld produce` splits and decodes standard input.

Each sample goes through the real command. Tests of chunk boundaries use `InputLines` directly.
"""

from __future__ import annotations

import codecs
import subprocess

import pytest

from blumfeld.cli.records.input_lines import BYTES, AmbiguousInputError, InputLines, InvalidLine, Line
from blumfeld.testing import Kafka
from tests.cli.forked import run
from tests.cli.shell import TIMEOUT_S, Shell, environment

TEXT = "Grüße;1\r\n上海;2\r\n\r\nlast"
VALUES = ["Grüße;1".encode(), "上海;2".encode(), b"", b"last"]

SAMPLES: dict[str, tuple[bytes, list[bytes]]] = {
    "lines": (b"one\ntwo\n", [b"one", b"two"]),
    "no trailing newline": (b"one\ntwo", [b"one", b"two"]),
    "an empty line": (b"one\n\ntwo\n", [b"one", b"", b"two"]),
    "nothing": (b"", []),
    "spaces are part of a value": (b" one \n\t\n", [b" one ", b"\t"]),
    "Windows": (TEXT.encode(), VALUES),
    "Notepad, UTF-8 with BOM": (codecs.BOM_UTF8 + TEXT.encode(), VALUES),
    "PowerShell and Excel, UTF-16": (codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"), VALUES),
    "UTF-16 big-endian": (codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"), VALUES),
    "UTF-32": (codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"), VALUES),
    "only a BOM": (codecs.BOM_UTF8, []),
    "legacy encoding is unchanged": ("Grüße\n".encode("cp1252"), [b"Gr\xfc\xdfe"]),
    "binary data is unchanged": (b"\xfe\n\x00\x01\xff\n\x80", [b"\xfe", b"\x00\x01\xff", b"\x80"]),
    "binary data that starts like a BOM": (b"\xff\xfe\x00\xd8\x01\x02\n!", [b"\xff\xfe\x00\xd8\x01\x02", b"!"]),
    "a very long line": (b"x" * 900_000 + b"\nshort\n", [b"x" * 900_000, b"short"]),
}
AMBIGUOUS: dict[str, tuple[bytes, str]] = {
    "UTF-16 without BOM": (
        TEXT.encode("utf-16-le"),
        "--encoding utf-16-le to convert it, or --encoding bytes to send",
    ),
    "UTF-16 big-endian without BOM": ("one".encode("utf-16-be"), "--encoding utf-16-be to convert it"),
    "BOM followed by Chinese text or binary data": (
        codecs.BOM_UTF16_LE + "上海".encode("utf-16-le"),
        "--encoding utf-16",
    ),
    "CR line endings": (
        b"one\rtwo\r",
        "--delimiter '\\r' to split records at each one, or --raw to send everything as one record",
    ),
}


def produce(shell: Shell, topic: str, data: bytes, *options: str) -> subprocess.CompletedProcess[bytes]:
    return run(("produce", topic, *options), data, environment(shell.servers), TIMEOUT_S)


@pytest.mark.parametrize(("data", "values"), SAMPLES.values(), ids=SAMPLES)
def test_input_is_split_into_the_expected_values(shell: Shell, kafka: Kafka, data: bytes, values: list[bytes]) -> None:
    topic = kafka.topic()
    done = produce(shell, topic, data)
    assert done.returncode == 0, done.stderr
    assert [record.value for record in kafka.consume(topic)] == values


@pytest.mark.parametrize(("data", "said"), AMBIGUOUS.values(), ids=AMBIGUOUS)
def test_ambiguous_input_is_rejected_with_the_options_that_resolve_it(
    shell: Shell, kafka: Kafka, data: bytes, said: str
) -> None:
    topic = kafka.topic()
    done = produce(shell, topic, data)
    assert done.returncode == 1
    assert said in done.stderr.decode()
    assert kafka.consume(topic) == []


@pytest.mark.parametrize(
    ("data", "options", "values"),
    [
        (TEXT.encode("utf-16-le"), ["--encoding", "UTF-16-LE"], VALUES),
        ("Grüße\r\n".encode("cp1252"), ["--encoding", "windows-1252"], ["Grüße".encode()]),
        (codecs.BOM_UTF8 + b"one\n", ["--encoding", "utf8"], [b"one"]),
        (codecs.BOM_UTF8 + b"one\r\n", ["--encoding", "bytes"], [codecs.BOM_UTF8 + b"one\r"]),
        (b"one\rtwo\r", ["--delimiter", r"\r"], [b"one", b"two"]),
        (b"a\0b\0", ["--delimiter", r"\0"], [b"a", b"b"]),
        (b"one\r\ntwo\r\n", ["--raw"], [b"one\r\ntwo\r\n"]),
        (b"", ["--raw"], [b""]),
    ],
)
def test_encoding_delimiter_and_raw_options_are_applied(
    shell: Shell, kafka: Kafka, data: bytes, options: list[str], values: list[bytes]
) -> None:
    topic = kafka.topic()
    done = produce(shell, topic, data, *options)
    assert done.returncode == 0, done.stderr
    assert [record.value for record in kafka.consume(topic)] == values


@pytest.mark.parametrize("encoding", ["cp1252", "gbk", "shift_jis", "koi8-r"])
def test_legacy_encoding_is_sent_unchanged_with_a_warning(shell: Shell, kafka: Kafka, encoding: str) -> None:
    topic = kafka.topic()
    text = {"cp1252": "Grüße", "koi8-r": "Привет"}.get(encoding, "上海")
    done = produce(shell, topic, f"{text}\n{text}\n".encode(encoding))
    assert done.stderr.decode().splitlines() == [
        "Warning: the input is not valid UTF-8 and is sent unchanged. Use --encoding NAME to convert it.",
        f"Produced 2 records to {topic}",
    ]
    produce(shell, topic, f"{text}\n".encode(encoding), "--encoding", encoding)
    assert [record.value for record in kafka.consume(topic)] == [text.encode(encoding)] * 2 + [text.encode()]


def split_chunks(lines: InputLines, *pieces: bytes) -> list[Line]:
    return [line for piece in pieces for line in lines.feed(piece)] + lines.end()


@pytest.mark.parametrize(("data", "values"), SAMPLES.values(), ids=SAMPLES)
def test_result_does_not_depend_on_chunk_boundaries(data: bytes, values: list[bytes]) -> None:
    for size in (1, 2, 3, 7, 64 << 10):
        if len(data) < 1000 * size:
            assert split_chunks(InputLines(), *(data[at : at + size] for at in range(0, len(data), size))) == values


def test_line_is_returned_as_soon_as_it_ends() -> None:
    lines = InputLines()
    assert lines.feed(b"one\ntw") == [b"one"]
    assert lines.feed(b"o\r") == []
    assert lines.feed(b"\n") == [b"two"]


def test_multi_byte_delimiter_may_span_chunks() -> None:
    assert split_chunks(InputLines(delimiter=b"<>"), b"one<", b">two<", b"three<>") == [b"one", b"two<three"]


def test_overlong_line_is_reported_and_discarded() -> None:
    lines = InputLines(max_line_bytes=10)
    assert split_chunks(lines, b"one\n" + b"x" * 8, b"x" * 8, b"x" * 8, b"x\ntwo\n", b"y" * 11) == [
        b"one",
        InvalidLine("the line is longer than 10 bytes"),
        b"two",
        InvalidLine("the line is longer than 10 bytes"),
    ]


def test_line_with_invalid_encoding_is_reported() -> None:
    assert split_chunks(InputLines("ascii"), b"one\n\xff\ntwo") == [
        b"one",
        InvalidLine("the line is not valid ascii"),
        b"two",
    ]


def test_bytes_encoding_accepts_ambiguous_input() -> None:
    for data, _ in AMBIGUOUS.values():
        with pytest.raises(AmbiguousInputError):
            split_chunks(InputLines(), data)
        assert b"\n".join(line for line in split_chunks(InputLines(BYTES), data) if isinstance(line, bytes)) == data
