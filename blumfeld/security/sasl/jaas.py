"""Parse and format JAAS configuration, as used in `sasl.jaas.config` and java.security.auth.login.config files.

    org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="secret";

Quotes, escapes and comments work as in Java. An unquoted value may contain any character except whitespace, quotes and
`;={}`, which is more lenient than Apache Kafka.

Invariant: error messages never contain an option's value, because it may be a secret.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.config.values import HIDDEN, ConfigError

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.security.sasl.exchange import SaslClientContext

_TOKEN = re.compile(
    r"""\s+ | //[^\n]* | /\*.*?\*/
    | "(?P<double>(?:[^"\\\n]|\\.)*)" | '(?P<single>(?:[^'\\\n]|\\.)*)'
    | (?P<mark>[;={}]) | (?P<word>[^\s;={}"']+)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(r"\\([0-3]?[0-7]{1,2}|.)", re.DOTALL)
_ESCAPED = {"n": "\n", "r": "\r", "t": "\t", "b": "\b", "f": "\f", "a": "\a", "v": "\v"}
_FLAGS = ("required", "requisite", "sufficient", "optional")


class JaasError(ValueError):
    """The JAAS configuration has a syntax error. The message names the missing element and its position."""


class LoginModule(NamedTuple):
    """One login module and its options."""

    name: str
    options: dict[str, str]

    @property
    def short_name(self) -> str:
        """The class name without its package."""
        return self.name.rpartition(".")[2]


class _Token(NamedTuple):
    text: str
    line: int
    is_mark: bool = False


def parse_jaas(text: str) -> list[LoginModule]:
    """Parse the login modules of a `sasl.jaas.config` value. Raise JaasError if it is invalid."""
    modules = _Parser(text).modules(until=None)
    if not modules:
        raise JaasError("no login module is specified")
    return modules


def is_jaas(text: str) -> bool:
    """Return whether a text is a valid `sasl.jaas.config`."""
    try:
        parse_jaas(text)
    except JaasError:
        return False
    return True


def parse_jaas_file(text: str) -> dict[str, list[LoginModule]]:
    """Parse a JAAS file into its sections (`KafkaServer { … };`) by name. Raise JaasError if it is invalid."""
    return _Parser(text).sections()


def login_module(config: Config, module_name: str, property_name: str) -> LoginModule | None:
    """Return the login module in `sasl.jaas.config` that has the given short class name.

    Return None if the property is not set. Raise a ConfigError for `property_name` if the value is invalid or does not
    contain that module.
    """
    name = "sasl.jaas.config"
    text = config.optional_str(name)
    if not text:
        return None
    origin = config.origin(name)
    try:
        modules = parse_jaas(text)
    except JaasError as error:
        raise ConfigError(
            property_name, HIDDEN, origin, reason=f"The value is not a valid JAAS login module entry: {error}"
        ) from error
    found = next((module for module in modules if module.short_name == module_name), None)
    if found is None:
        named = ", ".join(module.name for module in modules)
        raise ConfigError(
            property_name,
            HIDDEN,
            origin,
            reason=f"This SASL mechanism requires the login module {module_name}, but the JAAS configuration has only "
            f"{named}",
        )
    return found


def client_credentials(context: SaslClientContext, module_name: str) -> tuple[str, str, dict[str, str]]:
    """Return the username, password and options of a client's login module. Raise ConfigError if incomplete."""
    module = login_module(context.config, module_name, context.jaas_property)
    options = module.options if module else {}
    user, password = options.get("username"), options.get("password")
    if not user or password is None:
        example = f'…{module_name} required username="alice" password="…";'
        origin = context.config.origin("sasl.jaas.config")
        label = HIDDEN if module else None
        raise ConfigError(
            context.jaas_property,
            label,
            origin,
            reason=f"The JAAS entry needs a username and a password, for example: {example}",
        )
    return user, password, options


class _Parser:
    """A single-pass JAAS parser."""

    def __init__(self, text: str) -> None:
        self._tokens = list(_tokens(text))
        self._position = 0

    def _next(self, expected: str) -> _Token:
        if self._position == len(self._tokens):
            raise JaasError(f"{expected} is missing at the end")
        self._position += 1
        return self._tokens[self._position - 1]

    def _is_at(self, mark: str | None) -> bool:
        """Return whether the next token is this punctuation mark. None stands for the end of the input."""
        if self._position == len(self._tokens):
            return mark is None
        token = self._tokens[self._position]
        return token.is_mark and token.text == mark

    def _expect(self, mark: str, after: str) -> None:
        token = self._next(f"`{mark}` after {after}")
        if not token.is_mark or token.text != mark:
            raise JaasError(f"`{mark}` is missing after {after} (line {token.line})")

    def _word(self, expected: str) -> str:
        token = self._next(expected)
        if token.is_mark:
            raise JaasError(f"{expected} is missing before `{token.text}` (line {token.line})")
        return token.text

    def sections(self) -> dict[str, list[LoginModule]]:
        sections = {}
        while not self._is_at(None):
            name = self._word("a section name")
            self._expect("{", name)
            sections[name] = self.modules(until="}")
            self._expect("}", f"the login modules of {name}")
            if self._is_at(";"):
                self._position += 1
        return sections

    def modules(self, until: str | None) -> list[LoginModule]:
        modules: list[LoginModule] = []
        while not self._is_at(until):
            modules.append(self._module(is_first=not modules))
        return modules

    def _module(self, *, is_first: bool) -> LoginModule:
        name = self._word("a login module")
        label = name if is_first else "an additional login module (if an option value contains `;`, quote that value)"
        flag = self._word(f"`required` after {label}")
        if flag.lower() not in _FLAGS:
            raise JaasError(f"`required` is missing after {label}")
        options: dict[str, str] = {}
        last = flag
        while not self._is_at(";"):
            if self._is_at(None) or self._is_at("}"):
                raise JaasError(f"`;` is missing after the last option of {name}")
            last = self._word("an option")
            self._expect("=", _describe_option(last, options))
            options[last] = self._word(f"the value of {_describe_option(last, options)}")
        self._position += 1
        return LoginModule(name, options)


def _describe_option(word: str, options: dict[str, str]) -> str:
    """Return a description of a JAAS option for use in an error message.

    The description never includes text that may be part of an unquoted secret.
    """
    if not options:
        return f"option {word}"
    previous = list(options)[-1]
    return f"the option after {previous} (if the value of {previous} contains spaces, put it in quotes)"


def _tokens(text: str) -> Iterator[_Token]:
    position, line = 0, 1
    while position < len(text):
        found = _TOKEN.match(text, position)
        if found is None:
            raise JaasError(f"unterminated quote on line {line}")
        kind = found.lastgroup
        if kind == "mark":
            yield _Token(found["mark"], line, is_mark=True)
        elif kind is not None:
            word = found[kind]
            yield _Token(word if kind == "word" else _ESCAPE.sub(_unescaped, word), line)
        line += text.count("\n", position, found.end())
        position = found.end()


def _unescaped(found: re.Match[str]) -> str:
    text = found[1]
    return chr(int(text, 8)) if text[0] in "01234567" else _ESCAPED.get(text, text)


def format_login_module(module: str, options: Sequence[tuple[str, str]]) -> str:
    """Format a login module entry that both `parse_jaas` and Java can parse."""
    quoted = [f'{_name(name)}="{_escaped(value)}"' for name, value in options]
    return f"{' '.join([module, 'required', *quoted])};"


def _name(name: str) -> str:
    return name if re.fullmatch(r"[A-Za-z][\w.-]*", name, re.ASCII) else f'"{_escaped(name)}"'


def _escaped(value: str) -> str:
    for character, escape in (("\\", "\\\\"), ('"', '\\"'), ("\n", "\\n"), ("\r", "\\r")):
        value = value.replace(character, escape)
    return value
