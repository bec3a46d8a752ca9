"""The tokens of a .proto file."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_NAME_CHARS

_TOKEN: Final = re.compile(
    r"""(?P<space>[\s\ufeff]+|//[^\n]*|/\*.*?\*/)
    |(?P<name>[A-Za-z_]\w*)
    |(?P<number>\.?\d(?>[eE][+-]|[\w.])*+)
    |(?P<string>"(?>[^"\\\n]|\\[^\n])*+"|'(?>[^'\\\n]|\\[^\n])*+')
    |(?P<symbol>[-+=;:,.(){}\[\]<>]|/(?!\*))
    |(?P<invalid>.)""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_INTEGER: Final = re.compile(r"0[xX](?P<hex>[0-9a-fA-F]{1,16})|(?P<octal>0[0-7]{0,22})|[1-9][0-9]{0,19}")
_ESCAPE: Final = re.compile(rb"\\(?:([0-7]{1,3})|[xX]([0-9a-fA-F]{1,2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.))")
_SIMPLE_ESCAPES: Final = dict(zip(b"abfnrtv\\'\"?", b"\a\b\f\n\r\t\v\\'\"?", strict=True))
_QUOTED: Final = {code: f"\\{code:03o}" for code in (*range(32), 127)} | {10: "\\n", 34: '\\"', 92: "\\\\"}


def quote(text: str) -> str:
    """Return the string literal for a text."""
    return f'"{text.translate(_QUOTED)}"'


class Token(NamedTuple):
    """A token. `kind` is name, number, string, symbol or end."""

    kind: str
    text: str
    start: int


class Tokens:
    """A cursor over the tokens of a file. Its methods raise `InvalidSchemaError` at an unexpected token."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._index = 0
        self._tokens: list[Token] = []
        for match in _TOKEN.finditer(text):
            if match.lastgroup == "invalid":
                problem = {"/": "unterminated comment", '"': "unterminated string", "'": "unterminated string"}
                raise self.error(problem.get(match[0], f"unexpected character {match[0]!r}"), match.start())
            if match.lastgroup != "space":
                self._tokens.append(Token(str(match.lastgroup), match[0], match.start()))
        self._tokens += [Token("end", "", len(text))] * 2

    def error(self, message: str, position: int | None = None) -> InvalidSchemaError:
        """Create a syntax error whose message includes a line number.

        The message names the line that contains the character offset `position`, or by default the line of the next
        token.
        """
        line = self._text.count("\n", 0, self.peek().start if position is None else position) + 1
        return InvalidSchemaError(f"Invalid Protobuf file: line {line}: {message}")

    def unexpected(self, expected: str) -> InvalidSchemaError:
        found = repr(self.peek().text[:50]) if self.peek().text else "the end of the file"
        return self.error(f"expected {expected}, but found {found}")

    def peek(self, ahead: int = 0) -> Token:
        return self._tokens[self._index + ahead]

    def take(self, kind: str | None = None) -> Token:
        """Consume and return the next token. If `kind` is given, the token must be of that kind."""
        token = self.peek()
        if token.kind == "end" or kind not in (None, token.kind):
            raise self.unexpected(f"a {kind or 'value'}")
        self._index += 1
        return token

    def accept(self, text: str) -> bool:
        """Consume the next token if it is `text`, and return whether it was."""
        found = self._tokens[self._index].text == text
        self._index += found
        return found

    def expect(self, text: str) -> None:
        if not self.accept(text):
            raise self.unexpected(repr(text))

    def name(self) -> str:
        return self.take("name").text

    def dotted_name(self) -> str:
        """Consume and return a dotted name such as `shop.Order`, which may have a leading dot."""
        parts = ["", self.name()] if self.accept(".") else [self.name()]
        while self.accept("."):
            parts.append(self.name())
        name = ".".join(parts)
        if len(name) > MAX_NAME_CHARS + 1:
            raise self.error(f"a name exceeds the limit of {MAX_NAME_CHARS} characters")
        return name

    def integer(self, lowest: int, highest: int) -> int:
        sign = -1 if self.accept("-") else 1
        match = _INTEGER.fullmatch(self.peek().text)
        if match:
            value = sign * int(match[0], 16 if match["hex"] else 8 if match["octal"] else 10)
            if lowest <= value <= highest:
                self.take()
                return value
        raise self.unexpected(f"an integer from {lowest} to {highest}")

    def data(self) -> bytes:
        """Consume adjacent string literals and return their bytes."""
        literals = [self.take("string")]
        while self.peek().kind == "string":
            literals.append(self.take())
        try:
            return b"".join(_ESCAPE.sub(_unescape, literal.text[1:-1].encode()) for literal in literals)
        except (KeyError, ValueError, OverflowError):
            raise self.error("a string contains an invalid escape sequence or character") from None

    def string(self) -> str:
        try:
            return self.data().decode()
        except UnicodeDecodeError:
            raise self.error("a string is not valid UTF-8") from None


def _unescape(match: re.Match[bytes]) -> bytes:
    octal, hexadecimal, short, long, simple = match.groups()
    if short or long:
        return chr(int(short or long, 16)).encode()
    return bytes([int(octal, 8) if octal else int(hexadecimal, 16) if hexadecimal else _SIMPLE_ESCAPES[simple[0]]])
