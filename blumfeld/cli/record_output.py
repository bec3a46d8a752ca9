"""Format the records that `blumfeld consume` prints."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from string import Formatter
from typing import Any, NamedTuple

import click

from blumfeld.cli.consume_options import ConsumeOptions
from blumfeld.cli.record_selection import RecordSelector
from blumfeld.cli.session import EMPTY_CELL
from blumfeld.client import exact_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.record_json import text, to_fields

FIELDS = "{topic} {partition} {offset} {timestamp} {key} {value} {headers}"
LINE_END = b"\n"
_FORMAT_ERRORS = (LookupError, AttributeError, ValueError, TypeError, OverflowError, MemoryError)


class Template(NamedTuple):
    """A `--format` template, which is a Python format string over the fields of a record."""

    text: str
    ends_line: bool
    """Whether the template ends with an escaped newline, which replaces the default delimiter."""

    def render(self, record: Consumed) -> str:
        """Format a record. Raises ClickException if the template cannot be applied to its fields."""
        fields = to_fields(record)
        with suppress(*_FORMAT_ERRORS):
            return self.text.format(**fields)  # much faster than a Formatter
        try:
            return _NullFormatter().format(self.text, **fields)
        except _FORMAT_ERRORS as error:
            raise click.ClickException(
                f"--format cannot print {record.topic}-{record.partition} at offset {record.offset}: "
                f"{str(error) or 'the result is too large'}. Change the format, or use --json."
            ) from error


class _NullFormatter(Formatter):
    """A formatter that treats a null or missing part of a record as the text `None`, which a plain `{key}` prints."""

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        try:
            value, name = super().get_field(field_name, args, kwargs)
        except (LookupError, AttributeError, TypeError):
            value, name = None, field_name
        return value, name

    def format_field(self, value: Any, format_spec: str) -> str:
        return format("None" if value is None else value, format_spec)


def parse_template(given: str) -> Template:
    r"""Validate a `--format` template, and convert `\t` and `\n`.

    Backslashes are special only before these two letters, where a doubled one stands for itself.
    """

    def unescape(found: re.Match[str]) -> str:
        pairs, is_escape = divmod(len(found[1]), 2)
        return "\\" * pairs + ({"t": "\t", "n": "\n"}[found[2]] if is_escape else found[2])

    template = re.sub(r"(\\+)([tn])", unescape, given)
    try:
        template.format(**to_fields(Consumed("topic", 0, 0, 0, b"key", b"value", ())))
    except _FORMAT_ERRORS as error:
        raise click.BadParameter(
            f"{given!r} is not a valid format: {error}. The available fields are {FIELDS}."
        ) from error
    if "{" not in template and re.search("%[kopstT]", template):
        click.echo(f"--format prints % literally. Its fields are {FIELDS}.", err=True)
    return Template(template, template.endswith("\n") and not given.endswith("\n"))


class RecordPrinter:
    """The output of one `consume` command."""

    def __init__(self, options: ConsumeOptions, selector: RecordSelector) -> None:
        self._options = options
        self.selector = selector
        self.printed = 0
        default_end = b"" if options.raw or (options.template and options.template.ends_line) else LINE_END
        self._end = default_end if options.delimiter is None else options.delimiter

    async def show(self, record: Consumed, *, is_match: bool = False) -> None:
        """Print the record if it matches the filter. With `is_match`, the caller has already applied the filter."""
        selected = await (self.selector.decode if is_match else self.selector.select)(record)
        if selected is None:
            return
        self.printed += 1
        options, (decoded, fields) = self._options, selected
        if options.raw:
            click.echo((record.value or b"") + self._end, nl=False)
            return
        if options.as_json:
            line = render_json(to_fields(record) | fields)
        elif options.template is not None:
            line = options.template.render(decoded)
        else:
            line = _render(decoded, with_topic=len(options.topics) > 1, with_headers=options.with_headers)
        click.echo(line, nl=self._end == LINE_END)
        if self._end != LINE_END:
            click.echo(self._end, nl=False)


def render_json(fields: Mapping[str, Any]) -> str:
    line = exact_json.dumps(fields, ensure_ascii=sys.stdout.encoding.lower() != "utf-8")
    return line.encode(errors="backslashreplace").decode()  # a decoded JSON value can contain a lone surrogate


def _render(record: Consumed, *, with_topic: bool, with_headers: bool) -> str:
    value = text(record.value) if record.value is not None else "(null)"
    line = f"{value}" if record.key is None else f"{text(record.key)}\t{value}"
    if with_headers:
        headers = " ".join(f"{name}={text(content)}" for name, content in record.headers)
        line = f"{headers or EMPTY_CELL}\t{line}"
    return f"{record.topic}\t{line}" if with_topic else line
