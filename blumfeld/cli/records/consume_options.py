"""The options of `blumfeld consume`, and the check of their combination."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.cli.records.record_output import Template
    from blumfeld.cli.registry.registry_options import RegistryOptions
    from blumfeld.client.consumer.filters import Filter


@dataclass
class ConsumeOptions:
    """The parsed arguments and options, which the command's help describes. A contradiction raises UsageError."""

    topics: tuple[str, ...]
    from_start: bool
    offset: int | None
    timestamp: int | None
    until: int | None
    tail: int | None
    ranges: dict[int, range] | None
    newest_first: bool
    partition: tuple[int, ...]
    group: str | None
    count: int | None
    follow: bool | None
    where: Filter | None
    with_headers: bool
    template: Template | None
    null: str | None
    as_json: bool
    raw: bool
    delimiter: bytes | None
    read_committed: bool
    registry: RegistryOptions | None

    def __post_init__(self) -> None:
        self._check_output()
        self._check_positions()
        self._check_ranges()
        self.from_start |= self.until is not None and self.offset is None and self.timestamp is None

    @property
    def reads_existing(self) -> bool:
        """Whether an option selects a start position."""
        return self.from_start or (self.offset, self.timestamp, self.tail, self.ranges) != (None, None, None, None)

    @property
    def stops_at_end(self) -> bool:
        """Whether the command exits at the end offsets that it finds when it starts."""
        follows = not self.reads_existing if self.follow is None else self.follow
        return not follows and self.group is None

    @property
    def is_ended_by_signal(self) -> bool:
        """Whether a signal is a usual way to end the command: it is a group member, or it follows without an end."""
        return self.group is not None or bool(self.follow) or not (self.stops_at_end or self.count)

    def _check_output(self) -> None:
        if self.raw and (self.as_json or self.template is not None or self.with_headers):
            raise click.UsageError(
                "--raw prints only values and cannot be combined with --json, --format or --headers."
            )
        if self.null is not None and (self.raw or self.as_json):
            raise click.UsageError("--null applies to the default output and --format, not to --json or --raw.")
        if self.template is not None and self.as_json:
            raise click.UsageError("--json and --format are two output formats. Give one of them.")
        if self.template is not None and self.with_headers and "{header" not in self.template.text:
            warn("--headers has no effect on --format. Add {headers} to the format.")

    def _check_positions(self) -> None:
        if self.offset is not None and self.timestamp is not None:
            raise click.UsageError("--offset and --timestamp are two start positions. Give one of them.")
        if self.from_start and (self.offset or self.timestamp):
            warn("--from-start has no effect, because --offset or --timestamp sets the start.")
        if self.group is not None and (self.partition or self.offset is not None or self.timestamp is not None):
            raise click.UsageError(
                "--group resumes from the committed offsets, so it cannot be combined with --partition, --offset or "
                "--timestamp."
            )
        if self.group is not None and self.where:
            raise click.UsageError(
                "--group cannot be combined with --where, because records that are filtered out would be committed too."
            )
        if self.tail is not None and (
            self.from_start or (self.offset, self.timestamp, self.group) != (None, None, None)
        ):
            raise click.UsageError("--tail cannot be combined with --from-start, --offset, --timestamp or --group.")
        if self.until is not None and (self.follow or (self.tail, self.ranges, self.group) != (None, None, None)):
            raise click.UsageError("--until cannot be combined with --follow, --tail, --ranges or --group.")
        if self.until is not None and self.timestamp is not None and self.until < self.timestamp:
            raise click.UsageError("--until is earlier than --timestamp. Give the start time with --timestamp.")

    def _check_ranges(self) -> None:
        has_start = self.from_start or (self.offset, self.timestamp, self.tail, self.group) != (None, None, None, None)
        if self.ranges and (has_start or self.partition or self.follow or len(self.topics) > 1):
            raise click.UsageError("--ranges takes one topic, and no other option that selects partitions or offsets.")
        if self.newest_first and not self.ranges:
            raise click.UsageError("--newest-first requires --ranges.")
