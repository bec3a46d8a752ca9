"""Properties files: the format of `java.util.Properties`, from the bytes as people save them.

Owns the encodings, the lines and the escapes. Knows no property.

Invariant: a file that Java reads gives the names and values that Java gives, but that text in UTF-8 is read as such,
and so is what has a byte-order mark.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from blumfeld.config.values import ConfigError

_LINE_END = re.compile(r"\r\n|\r|\n")  # str.splitlines would also split at form feeds and others, which Java keeps
_BLANK = " \t\f"
_ENTRY = re.compile(r"((?:[^\\=: \t\f]|\\.)*)[ \t\f]*[=:]?[ \t\f]*(.*)", re.DOTALL)
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def parse_properties(content: bytes, source: str = "properties file") -> dict[str, str]:
    """The properties of a file with this content; the last of a name wins.

    Raises ConfigError, which names `source` and the line, where Java refuses the file: for a `\\u` without four
    hexadecimal digits.
    """
    properties = {}
    for number, line in _logical_lines(decode(content)):
        match = _ENTRY.fullmatch(line)
        assert match is not None, "every line is a name and a value, if empty ones"
        name, value = match.groups()
        try:
            properties[unescape(name)] = unescape(value)
        except ValueError:
            from blumfeld.config.options import shown

            allowed = r"written with \\ or / for a backslash: \u begins the four hexadecimal digits of a character"
            raise ConfigError(name, shown(name, value), f"{source}, line {number}", allowed) from None
    return properties


def decode(content: bytes) -> str:
    """Text that people saved: with a byte-order mark or in UTF-16 as that says, else UTF-8, or Latin-1 where it is not.

    Every byte is a character in Latin-1: what is in other code pages still has its ASCII parts right.
    """
    from json import detect_encoding

    encoding = detect_encoding(content)
    try:
        return content.decode(encoding)
    except UnicodeDecodeError:
        if encoding.startswith("utf-8"):
            return content.removeprefix(b"\xef\xbb\xbf").decode("latin-1")
        return content.decode(encoding, "replace")


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Lines with what continues them, without comments and empty ones, each with the number of its first."""
    first, logical = 0, ""
    for number, natural in enumerate(_LINE_END.split(text), 1):
        line = natural.lstrip(_BLANK)
        if not logical:
            if not line or line[0] in "#!":
                continue
            first = number
        logical += line
        if (len(line) - len(line.rstrip("\\"))) % 2:
            logical = logical[:-1]
            continue
        yield first, logical
        logical = ""
    if logical:
        yield first, logical


def unescape(text: str) -> str:
    """Apply the backslash escapes of a name or value. Raises ValueError for a malformed `\\u`."""
    if "\\" not in text:
        return text
    plain = _ESCAPE.sub(_character, text)
    return plain.encode("utf-16", "surrogatepass").decode("utf-16", "replace")  # pairs of \u are one character


def _character(match: re.Match[str]) -> str:
    code = match.group(1)
    if code == "u":
        raise ValueError(code)
    return chr(int(code[1:], 16)) if len(code) == 5 else _ESCAPES.get(code, code)
