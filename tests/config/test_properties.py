"""Tests for the syntax and encodings of properties files."""

from __future__ import annotations

import codecs

import pytest

from blumfeld.config.properties import escape, parse_properties
from blumfeld.config.values import ConfigError
from tests.config.samples import LINES

COMMENT = "# Broker der Pr\u00fcfstelle, Gr\u00f6\u00dfe der Segmente wie im B\u00fcro \u00fcblich"
TEXT = f"log.dirs=/data/b\u00fccher\n{COMMENT}\nnum.partitions=7\n"
PROPERTIES = {"log.dirs": "/data/b\u00fccher", "num.partitions": "7"}
SAVED = {
    "UTF-8": TEXT.encode(),
    "UTF-8 with BOM": codecs.BOM_UTF8 + TEXT.encode(),
    "Latin-1 with a UTF-8 BOM": codecs.BOM_UTF8 + TEXT.encode("latin-1"),
    "Latin-1": TEXT.encode("latin-1"),
    "UTF-16 from PowerShell redirection": TEXT.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 big-endian": codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
    "UTF-16 without BOM": TEXT.encode("utf-16-le"),
    "Windows": TEXT.replace("\n", "\r\n").encode(),
    "CR line endings": TEXT.replace("\n", "\r").encode(),
    "no newline at the end": TEXT.rstrip().encode(),
}


@pytest.mark.parametrize("content", LINES)
def test_lines_are_parsed_like_java_properties(content: bytes) -> None:
    assert parse_properties(content) == LINES[content]


@pytest.mark.parametrize("way", SAVED)
def test_encoding_and_line_endings_do_not_change_properties(way: str) -> None:
    assert parse_properties(SAVED[way]) == PROPERTIES


def test_comment_in_a_legacy_encoding_is_ignored() -> None:
    content = "# \u751f\u4ea7\u73af\u5883\u7684\u914d\u7f6e\nnum.partitions=7\n".encode("gbk")
    assert parse_properties(content) == {"num.partitions": "7"}


@pytest.mark.parametrize("escape", ["\\u", "\\u12", "\\user", "\\u12g4"])
def test_malformed_unicode_escape_is_rejected_with_its_line_number(escape: str) -> None:
    content = f"a=1\nlog.dirs=C:{escape}\nb=2".encode()
    with pytest.raises(ConfigError, match=r"log\.dirs.*server\.properties, line 2.*Write \\\\ or /"):
        parse_properties(content, "server.properties")


@pytest.mark.parametrize("value", ["a\rb", "a\nb", "C:\\keys", "Müller"])
def test_escaped_value_is_read_back_unchanged(value: str) -> None:
    assert parse_properties(f"name={escape(value)}\n".encode()) == {"name": value}
