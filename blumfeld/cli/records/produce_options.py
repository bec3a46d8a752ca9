"""The options of `blumfeld produce`, and the check of their combination."""

from __future__ import annotations

from typing import Final, NamedTuple

import click

from blumfeld.cli.registry.registry_options import RegistryOptions

SOURCE: Final = "source"
"""The `--partitioner` that reads a dead letter's headers instead of hashing its key."""


class ProduceOptions(NamedTuple):
    """The parsed arguments and options. The command's help describes them."""

    topic: str
    values: tuple[str, ...]
    key: str | None
    key_separator: bytes | None
    headers: tuple[tuple[str, str], ...]
    partition: int | None
    partitioner: str | None
    from_json: bool
    now: bool
    strip_error_headers: bool
    tombstone: bool
    raw: bool
    delimiter: bytes | None
    encoding: str | None
    on_error: str
    codec: str
    acks: str
    quiet: bool
    value_schema: str | None
    key_schema: str | None
    value_message: str | None
    key_message: str | None
    schema_header: bool
    registry: RegistryOptions | None

    @property
    def arguments(self) -> tuple[str, ...]:
        """The input that replaces standard input, if any: VALUES, or the key of one tombstone."""
        return (self.key,) if self.tombstone and self.key is not None else self.values

    @property
    def input_kind(self) -> str:
        """The word that precedes an input's number in messages."""
        return "value" if self.arguments else "line"

    def check(self) -> None:
        """Raise UsageError if options contradict each other."""
        if self.partitioner is not None and self.partition is not None:
            raise click.UsageError("--partitioner chooses the partition, so it cannot be combined with --partition.")
        if self.partitioner == SOURCE and not self.from_json:
            raise click.UsageError("--partitioner source needs --json, with the output of `blumfeld consume --json`.")
        if self.strip_error_headers and not self.from_json:
            raise click.UsageError("--strip-error-headers needs --json, with the output of `blumfeld consume --json`.")
        if self.from_json and (self.key is not None or self.key_separator or self.headers or self.raw):
            raise click.UsageError(
                "--json cannot be combined with --key, --key-separator, --header or --raw, because each line "
                "has its own key and headers."
            )
        if self.tombstone and (
            self.from_json
            or self.raw
            or self.key_separator
            or self.value_schema
            or (self.values and self.key is not None)
        ):
            raise click.UsageError(
                "A tombstone has no value, so --tombstone cannot be combined with --json, --raw, --key-separator, "
                "--value-schema, or both --key and VALUES."
            )
        if self.arguments and (self.raw or self.delimiter is not None or self.encoding is not None):
            raise click.UsageError(
                "--raw, --delimiter and --encoding apply to standard input and cannot be combined with VALUES."
            )
        if self.raw and (self.delimiter is not None or self.encoding is not None):
            raise click.UsageError(
                "--raw sends the input unchanged and cannot be combined with --delimiter or --encoding."
            )
