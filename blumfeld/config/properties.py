"""A parser for properties files in the format of `java.util.Properties`.

Invariant: a file that Java accepts gives the same names and values as in Java, except that UTF-8 text and files with a
byte-order mark are decoded in their actual encoding.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from blumfeld.config.values import ConfigError

_LINE_END = re.compile(r"\r\n|\r|\n")  # str.splitlines would also split at form feeds and others, which Java keeps
_BLANK = " \t\f"
_ENTRY = re.compile(r"((?:[^\\=: \t\f]|\\.)*)[ \t\f]*[=:]?[ \t\f]*(.*)", re.DOTALL)
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def parse_properties(content: bytes, source: str = "properties file") -> dict[str, str]:
    """Parse the contents of a properties file. If a name is repeated, the last value wins.

    Like Java, this rejects a `\\u` without four hexadecimal digits. The ConfigError names `source` and the line.
    """
    properties = {}
    for number, line in _logical_lines(decode(content)):
        match = _ENTRY.fullmatch(line)
        assert match is not None, "_ENTRY must match every line, because it accepts an empty name and value"
        name, value = match.groups()
        try:
            properties[unescape(name)] = unescape(value)
        except ValueError:
            from blumfeld.config.options import redact_value

            reason = (
                "In a properties file, \\u starts a four-digit Unicode escape. Write \\\\ or / instead of a "
                "single backslash"
            )
            raise ConfigError(name, redact_value(name, value), f"{source}, line {number}", reason=reason) from None
    return properties


def decode(content: bytes, fallback: Callable[[bytes], str] | None = None) -> str:
    """Decode a text file, detecting its encoding.

    A byte-order mark or UTF-16 is detected first. Otherwise UTF-8 is tried, and then Latin-1. Latin-1 accepts every
    byte, so the ASCII parts of a file in another code page are still decoded correctly. `fallback` replaces Latin-1.
    """
    from json import detect_encoding

    encoding = detect_encoding(content)
    try:
        return content.decode(encoding)
    except UnicodeDecodeError:
        if encoding.startswith("utf-8"):
            content = content.removeprefix(b"\xef\xbb\xbf")
            return content.decode("latin-1") if fallback is None else fallback(content)
        return content.decode(encoding, "replace")


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each logical line with its first line number, joining continuations and skipping comments and blanks."""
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


def escape(text: str) -> str:
    """Escape a value for a Java properties file, with Unicode escapes for non-ASCII characters."""
    escaped = text.replace("\\", "\\\\").encode("utf-16-be", "surrogatepass")
    units = (int.from_bytes(escaped[at : at + 2], "big") for at in range(0, len(escaped), 2))
    return "".join(chr(unit) if 32 <= unit < 127 else f"\\u{unit:04x}" for unit in units)


def unescape(text: str) -> str:
    """Apply the backslash escapes of a name or value. Raises ValueError for a malformed `\\u`."""
    if "\\" not in text:
        return text
    plain = _ESCAPE.sub(_character, text)
    return plain.encode("utf-16", "surrogatepass").decode("utf-16", "replace")  # combine \u surrogate pairs


def _character(match: re.Match[str]) -> str:
    code = match.group(1)
    if code == "u":
        raise ValueError(code)
    return chr(int(code[1:], 16)) if len(code) == 5 else _ESCAPES.get(code, code)
