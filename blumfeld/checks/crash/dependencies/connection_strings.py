"""Read connection strings, and replace the server or the database in them. All other text is kept as it is.

Invariant: no error message repeats a part of a connection string, because that part could be a password.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import unquote, unquote_plus

ONE_SERVER: Final = (
    "must name one host and its TCP port, as in postgresql://localhost:5432/shop, localhost:6379 or "
    "'host=localhost port=5432'. Unix sockets, lists of hosts and +srv are not supported, and special characters in "
    "a URL's password must be percent-encoded"
)
HOST: Final = r"[\w.-]+|\[[0-9a-fA-F:.]+\]"
_URL: Final = re.compile(
    rf"""
    (?: (?P<scheme> [a-zA-Z][\w+.:-]* ) :// )?
    (?: (?P<user> [^/?:;]* ) (?: : (?P<password> (?! \d+;\w+= ) [^/?]* ) )? @ (?://)? )?
    (?: tcp\( )?  # Go's MySQL driver
    (?P<server> (?P<host> {HOST} ) (?: : (?P<port> [0-9]+ ) )? ) \)?
    (?P<path> (?: / [^?;@]* )? )
    (?: (?: [?;] | ,(?=\w+=) ) (?P<query> .* ) )?
    """,
    re.VERBOSE,
)
_SPACED_PAIR: Final = re.compile(r"\s*(\w+)\s*=\s*('(?:\\.|[^'\\])*'|(?:\\.|[^\s\\])*)\s*")
_SEMICOLON_PAIR: Final = re.compile(r"""\s*(\w[\w ]*?)\s*=\s*("(?:""|[^"])*"|'(?:''|[^'])*'|[^;]*?)\s*(?:;+|$)""")
_SYNONYMS: Final = {
    "server": "host",
    "data source": "host",
    "database": "dbname",
    "username": "user",
    "user id": "user",
    "userid": "user",
    "uid": "user",
    "pwd": "password",
}
_OTHER_ROUTES: Final = frozenset({"host", "hostaddr", "port", "socket", "unix_socket", "servername"})
"""The parameters of a URL with which a client would ignore the URL's own host or port."""


def parse_connection_string(text: str) -> Url | Keywords:
    """Parse a URL, `host:port`, or keywords. Raises `ValueError`."""
    return Keywords(text) if re.match(r"[\w\s]+=", text) else Url(text.strip())


def _standard_name(name: str) -> str:
    return _SYNONYMS.get(name.lower(), name.lower())


def _has_second_server(names: Iterable[str]) -> bool:
    """Return whether a parameter is a failover partner, a further address, or the rest of an unescaped password."""
    return any(re.search(r"[:@]|^failover ?partner$", name) for name in names)


class Url:
    """A URL, a JDBC URL or `host:port`.

    Attributes:
        schemes: The words of the scheme, such as `jdbc` and `postgresql`.
        settings: The values that are not empty, by libpq's names: `host`, `port`, `user`, `password`, `dbname` etc.
    """

    def __init__(self, text: str) -> None:
        if not (match := _URL.fullmatch(text)):
            raise ValueError(ONE_SERVER)
        self._match = match
        self.schemes = re.findall(r"\w+", (match["scheme"] or "").lower())
        decode = unquote_plus if "jdbc" in self.schemes else unquote
        pairs = (pair.partition("=") for pair in re.split("&" if "?" in text else "[;,]", match["query"] or ""))
        query = {_standard_name(unquote(name)): decode(value) for name, _, value in pairs}
        if {"srv", "unix"} & set(self.schemes) or _OTHER_ROUTES & query.keys() or _has_second_server(query):
            raise ValueError(ONE_SERVER)
        parts = {name: unquote(match[name] or "") for name in ("host", "port", "user", "password")}
        parts["dbname"] = unquote(match["path"][1:])
        self.settings = {name: value for name, value in (parts | query).items() if value}

    def with_server(self, host: str, port: int) -> str:
        """Return the text with another server."""
        return self._replace("server", f"{host}:{port}")

    def with_database(self, name: str) -> str:
        """Return the text with another database."""
        return re.sub(r"(?i)([?&](?:dbname|database)=)[^&]*", rf"\g<1>{name}", self._replace("path", f"/{name}"))

    def _replace(self, group: str, value: str) -> str:
        start, end = self._match.span(group)
        return self._match.string[:start] + value + self._match.string[end:]


class Keywords:
    """libpq's `host=localhost port=5432`, or .NET's `Host=localhost;Port=5432`. It has the attributes of `Url`."""

    def __init__(self, text: str) -> None:
        self._text = text
        # A password in libpq's form can contain a semicolon, but a host cannot.
        self._has_semicolons = bool(re.search(r"(?i)(^|;)\s*(host|server|data source)\s*=[^=;]*(;|$)", text))
        self._has_semicolons &= ";" in text
        self._pair = _SEMICOLON_PAIR if self._has_semicolons else _SPACED_PAIR
        self.schemes = [] if self._has_semicolons else ["postgresql"]
        if self._pair.sub("", text).strip():
            raise ValueError(ONE_SERVER)
        pairs = {_standard_name(name): self._unquote(value) for name, value in self._pair.findall(text)}
        if _has_second_server(pairs):
            raise ValueError(ONE_SERVER)
        self.settings = {name: value for name, value in pairs.items() if value}
        self._host_and_port = re.fullmatch(rf"(?:tcp:)?({HOST})([,:])([0-9]+)", pairs.get("host", ""))
        if self._host_and_port:
            self.settings |= {"host": self._host_and_port[1], "port": self._host_and_port[3]}
        if "hostaddr" in self.settings:
            self.settings["host"] = self.settings["hostaddr"]

    def with_server(self, host: str, port: int) -> str:
        """Return the text with another server."""
        if self._host_and_port:
            return self._replace({"host": f"{host}{self._host_and_port[2]}{port}"})
        server = {"hostaddr": "127.0.0.1"} if "hostaddr" in self.settings else {"host": host}
        return self._replace({**server, "port": str(port)})

    def with_database(self, name: str) -> str:
        """Return the text with another database."""
        return self._replace({"database" if self._has_semicolons else "dbname": name})

    def _replace(self, values: dict[str, str]) -> str:
        separator = ";" if self._has_semicolons else " "
        pairs = self._pair.findall(self._text)
        for name, value in values.items():
            spellings = {old for old, _ in pairs if _standard_name(old) == _standard_name(name)}
            if spellings:
                pairs = [(old, value if old in spellings else text) for old, text in pairs]
            else:  # in front, because libpq would take it for the value of an empty last keyword
                pairs.insert(0, (name, value))
        return separator.join(f"{name}={value}" for name, value in pairs)

    def _unquote(self, value: str) -> str:
        quote = value[:1]
        if self._has_semicolons:
            return value[1:-1].replace(2 * quote, quote) if quote in ("'", '"') else value
        return re.sub(r"\\(.)", r"\1", value[1:-1] if quote == "'" else value)
