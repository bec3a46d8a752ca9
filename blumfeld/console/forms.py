"""Parse and validate submitted forms. Invalid input raises a ValueError, whose message is shown above the form."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

if TYPE_CHECKING:
    from starlette.requests import Request

MAX_BYTES: Final = 16 << 20
"""The maximum size of a form in bytes. URL encoding can take nine bytes per character."""
MAX_UNAUTHENTICATED_BYTES: Final = 16 << 10
"""The maximum size in bytes of a form from a user who has not logged in."""
MAX_FIELDS: Final = 10_000
READ_TIMEOUT_S: Final = 30.0


def plain_number(label: str, text: str) -> str:
    """Remove the thousands separators from a number. Raises ValueError if a separator can mean something else."""
    text = text.strip()
    joined = re.sub("[, ]", "", text)
    if re.fullmatch(r"-?[1-9][0-9]{0,2}([, ])[0-9]{3}(\1[0-9]{3})*(\.[0-9]+)?", text):
        return joined
    if re.fullmatch("-?[0-9]+,[0-9]+", text):
        raise ValueError(
            f"{label}: {text!r} is ambiguous: it can mean {text.replace(',', '.')}, {joined} or two numbers. "
            "Enter one number without a comma."
        )
    return text


class Form(Mapping[str, str]):
    """The fields of a submitted form. A missing field reads as an empty string, and CRLF is normalized to LF."""

    def __init__(self, fields: Mapping[str, str]) -> None:
        self._fields = {name: value.replace("\r\n", "\n") for name, value in fields.items()}

    def __getitem__(self, name: str) -> str:
        return self._fields.get(name, "")

    def __contains__(self, name: object) -> bool:
        return name in self._fields

    def __iter__(self) -> Iterator[str]:
        return iter(self._fields)

    def __len__(self) -> int:
        return len(self._fields)

    def number(self, name: str, *, least: int = 0, default: int | None = None) -> int:
        """Parse a form field as an integer.

        Return `default` if the field is empty and a default is given. Raises ValueError if the field is not an integer
        or is less than `least`.
        """
        raw = self[name].strip()
        if not raw and default is not None:
            return default
        text = plain_number(name.replace("_", " "), raw)
        if not text.removeprefix("-").isdecimal() or len(text) > 19 or int(text) < least:
            raise ValueError(f"{name.replace('_', ' ')}: expected an integer of at least {least}, got {raw!r}")
        return int(text)

    def selection(self, name: str) -> str:
        """Return a field whose absence selects everything or a default. Raises ValueError if it is sent empty."""
        if name in self and not self[name].strip():
            raise ValueError(f"Nothing was changed, because the field {name!r} is empty. Enter a value.")
        return self[name].strip()

    def pairs(self, name: str) -> dict[str, str]:
        """Parse a field of `name=value` lines into a dictionary."""
        found = {}
        for line in filter(None, map(str.strip, self[name].split("\n"))):
            key, equals, value = line.partition("=")
            if not equals or not key.strip():
                raise ValueError(f"{name.replace('_', ' ')}: expected name=value, got {line!r}")
            found[key.strip()] = value.strip()
        return found


async def read(request: Request, max_bytes: int = MAX_BYTES) -> Form:
    """Read and parse the form in the body of a POST request.

    Raises ValueError if the body is too large, is not URL-encoded or does not arrive in time, or if a field or query
    parameter has two values.
    """
    if not request.headers.get("content-type", "").startswith("application/x-www-form-urlencoded"):
        raise ValueError("the form's content type must be application/x-www-form-urlencoded")
    body = bytearray()
    try:
        async with asyncio.timeout(READ_TIMEOUT_S):
            async for chunk in request.stream():
                body += chunk
                if len(body) > max_bytes:
                    raise ValueError(f"the form exceeds the limit of {max_bytes:,} bytes")
    except TimeoutError:
        raise ValueError(f"timed out after {READ_TIMEOUT_S:.0f} s waiting for the form data") from None
    fields = parse_qsl(body.decode("latin-1"), keep_blank_values=True, max_num_fields=MAX_FIELDS)
    _check_single_values(request.query_params.multi_items())
    _check_single_values(fields)
    return Form(dict(fields))


def _check_single_values(fields: Iterable[tuple[str, str]]) -> None:
    values: dict[str, str] = {}
    for name, value in fields:
        if values.setdefault(name, value) != value:
            raise ValueError(f"Nothing was changed, because {name!r} has several values. Send one form for each.")
