"""Parse the option values that several commands accept: pairs, escaped bytes and timestamps."""

from __future__ import annotations

import os
import re
from contextlib import suppress

import click

from blumfeld.client.start_times import parse_time, refuse_ambiguous_number
from blumfeld.config.durations import refuse_ambiguous_unit
from blumfeld.env.clock import SystemClock

_ESCAPES = {b"t": b"\t", b"n": b"\n", b"r": b"\r", b"0": b"\0", b"\\": b"\\"}


def parse_pair(text: str) -> tuple[str, str]:
    """Parse a `NAME=VALUE` option into a pair."""
    name, equals, value = text.partition("=")
    if not equals or not name:
        raise click.BadParameter(f"{text!r} is not in the form NAME=VALUE")
    return name, value


def parse_escapes(text: str) -> bytes:
    """Convert an option value to bytes, decoding its backslash escapes.

    The supported escapes are tab, newline, carriage return, NUL, backslash and hex bytes.
    """

    def byte(found: re.Match[bytes]) -> bytes:
        name = found[1]
        return _ESCAPES[name] if name in _ESCAPES else bytes.fromhex(name[1:].decode())

    return re.sub(rb"\\([tnr0\\]|x[0-9a-fA-F]{2})", byte, os.fsencode(text))


def parse_timestamp(given: str) -> int:
    """Convert a date or an age to Unix milliseconds. A plain number is in that unit, unless it is ambiguous."""
    try:
        refuse_ambiguous_number(given)
        refuse_ambiguous_unit(given)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    with suppress(ValueError):
        if 0 <= int(given) < 1 << 63:
            if len(given) == 10:
                click.echo(f"{given} is read as milliseconds, in January 1970. For seconds, use {given}000.", err=True)
            return int(given)
    try:
        return parse_time(given, SystemClock().time_ms())
    except ValueError as error:
        raise click.BadParameter(f"{error}, or Unix milliseconds") from error
