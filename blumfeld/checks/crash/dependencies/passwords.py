"""Find the passwords in the environment, and hide them in text that is shown or kept."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import quote, quote_plus, unquote

from blumfeld.checks.crash.dependencies.connection_strings import parse_connection_string

HIDDEN: Final = "***"
MAX_WORD_LENGTH: Final = 8
"""The length up to which a password such as `app` or `postgres` is likely to be a part of other words too."""
_PASSWORD_VARIABLE: Final = re.compile(r"(PASSWORD|PASSWD|_PASS|_PWD|REDISCLI_AUTH)$", re.IGNORECASE)
_IN_URL: Final = re.compile(r"://[^/:\s]*:([^/\s]+)@")
_IN_PARAMETER: Final = re.compile(r"password\s*=\s*('(?:\\.|[^'\\])+'|[^\s&;']+)", re.IGNORECASE)


class Passwords:
    """The passwords in connection strings, and in variables with names such as `DB_PASSWORD`."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        passwords = {found for name, value in environment.items() for found in _find(name, value) if found.strip()}
        spellings = {spelling for password in passwords for spelling in _spellings(password)}
        self._pattern = "|".join(map(_pattern, sorted(spellings, key=len, reverse=True)))

    def hide(self, text: str) -> str:
        """Return the text with `HIDDEN` in place of each password."""
        return re.sub(self._pattern, HIDDEN, text) if self._pattern else text


def _find(name: str, value: str) -> Iterator[str]:
    if _PASSWORD_VARIABLE.search(name):
        yield value
    for encoded in _IN_URL.findall(value):
        yield from (encoded, unquote(encoded))
    yield from _IN_PARAMETER.findall(value)
    with suppress(ValueError):
        yield parse_connection_string(value).settings.get("password", "")


def _spellings(password: str) -> set[str]:
    encoded = {quote(password, safe=""), quote_plus(password)} if password.isprintable() else set()
    return {password, json.dumps(password)[1:-1], repr(password)[1:-1], *encoded}


def _pattern(password: str) -> str:
    if len(password) > MAX_WORD_LENGTH or not (password.isalpha() or password.isdecimal()):
        return re.escape(password)
    # It may follow `mysql -p` or a percent escape. In `app.py` or `app=…`, it is a name that a command needs.
    return rf"(?:(?<![\w.-])|(?<=-p)|(?<=%\w\w)){password}(?![\w=-]|\.\w)"
