"""Show and execute a reassignment plan, for `blumfeld reassign` and `blumfeld decommission`."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.output import EMPTY_CELL, show
from blumfeld.cli.common.progress import BYTES, ProgressBar
from blumfeld.client.admin.elections import elect_leaders
from blumfeld.client.admin.reassignments import Move, alter_reassignments
from blumfeld.client.admin.rebalancing import (
    Layout,
    ReassignmentIncomplete,
    replica_sizes,
    wait_for_metadata,
    wait_for_reassignments,
)
from blumfeld.client.admin.throttles import Removed, remove_throttle, set_throttle
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.admin.topology import TopicPartition
    from blumfeld.client.cluster import ClusterClient

F = TypeVar("F", bound=Callable[..., Any])

MAX_ERRORS_SHOWN: Final = 10
_MAX_VALUE_SHOWN: Final = 200
_UNITS: Final = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30}


def parse_rate(text: str) -> int:
    """Parse a number of bytes per second, such as `500000` or `10M`."""
    found = re.fullmatch(r"([0-9]{1,9}|[0-9]{1,18}$)(?:([KMG])I?B?)?", text.upper())
    if found is None or int(found[1]) == 0:
        raise click.BadParameter(f"{text!r} is not a positive number of bytes per second, such as 500000 or 10M")
    rate = int(found[1]) * _UNITS[found[2] or ""]
    if re.search("[KMG]B$", text.upper()):
        warn(f"{text} is read as {found[1]}{found[2]}iB, which is {rate} bytes per second.")
    return rate


def execution_options(function: F) -> F:
    """Add --execute, --throttle and --timeout to a command."""
    function = click.option(
        "--timeout",
        "timeout_s",
        type=click.FloatRange(min=0),
        metavar="SECONDS",
        help=(
            "Exit with code 1 if the reassignment is not complete after this many seconds. The reassignment "
            "itself continues."
        ),
    )(function)
    function = click.option(
        "--throttle",
        type=parse_rate,
        metavar="RATE",
        help="Copy at most RATE bytes per second to and from each broker, such as 10M for 10 MiB.",
    )(function)
    return click.option("--execute", is_flag=True, help="Apply the plan. Without this option, nothing is changed.")(
        function
    )


def format_ids(brokers: Iterable[int]) -> str:
    """Format broker IDs as `1,2,3`."""
    return ",".join(map(str, brokers)) or EMPTY_CELL


class ReassignmentPlan:
    """A set of partition reassignments that can be printed, started, awaited and cancelled."""

    def __init__(
        self,
        cluster: ClusterClient,
        layout: Layout,
        moves: dict[TopicPartition, Move],
        sizes: Mapping[TopicPartition, int],
    ) -> None:
        self._cluster = cluster
        self._layout = layout
        self._sizes = sizes
        self._reported_down: set[int] = set()
        self.moves = moves

    @classmethod
    async def of(
        cls, cluster: ClusterClient, layout: Layout, targets: Mapping[TopicPartition, tuple[int, ...]]
    ) -> ReassignmentPlan:
        """Build a reassignment plan from `targets`, which maps each partition to its new replica list.

        Also fetch the size of each partition that must be copied to a new replica.
        """
        moves = layout.moves(targets)
        leaders = [(key, layout.partitions[key].leader) for key, move in moves.items() if move.adding]
        sizes = await replica_sizes(cluster, leaders)
        return cls(cluster, layout, moves, {partition: size for (partition, _), size in sizes.items()})

    def as_json(self) -> list[dict[str, Any]]:
        return [
            {
                "topic": key.topic,
                "partition": key.partition,
                "replicas": move.source,
                "new_replicas": move.target,
                "bytes_to_copy": self._bytes_to_copy(key),
            }
            for key, move in self.moves.items()
        ]

    def show(self, empty_message: str) -> None:
        """Print the plan as a table, and a summary on stderr."""
        if not self.moves:
            click.echo(empty_message, err=True)
            return
        rows = [
            (
                *key,
                format_ids(move.source),
                format_ids(move.target),
                EMPTY_CELL if (size := self._bytes_to_copy(key)) is None else size,
            )
            for key, move in self.moves.items()
        ]
        show(rows, ("topic", "partition", "replicas", "new replicas", "bytes to copy"), as_json=False)
        added = sum(len(move.adding) for move in self.moves.values())
        removed = sum(len(move.removing) for move in self.moves.values())
        click.echo(
            f"{len(self.moves)} partition(s) change: {added} replica(s) to add ({self._total_bytes():,} bytes to copy),"
            f" {removed} to remove.",
            err=True,
        )

    async def start(self, throttle: int | None) -> None:
        """Submit the reassignments. Raises ClickException if the controller rejects any."""
        if throttle is not None:
            await self.set_throttle(throttle)
        errors = await alter_reassignments(self._cluster, {key: move.target for key, move in self.moves.items()})
        if not errors:
            return
        text = _format_errors(
            f"The controller rejected {len(errors)} of {len(self.moves)} reassignment(s):", errors.values()
        )
        if len(errors) < len(self.moves):
            raise click.ClickException(f"{text}\n{_still_running()}")
        if throttle is not None:
            await self.remove_throttle()
        raise click.ClickException(text)

    async def wait(self, timeout_s: float | None, leaving: int | None = None) -> None:
        """Wait for the reassignments with a progress bar, then elect the preferred leaders.

        `leaving` is the broker that is being decommissioned, if any.

        Raises:
            ClickException: The reassignments did not complete, or the user pressed Ctrl-C.
        """
        if not self.moves:
            return
        total = self._total_bytes()
        with ProgressBar("reassigning", total or len(self.moves), BYTES if total else "partitions") as bar:

            async def advance(pending: Collection[TopicPartition]) -> None:
                done = total - await self._bytes_left(pending) if total else len(self.moves) - len(pending)
                bar.advance(max(done - bar.done, 0))

            try:
                on_poll = advance if sys.stderr.isatty() else None
                await wait_for_reassignments(
                    self._cluster,
                    self.moves,
                    timeout_s=timeout_s,
                    on_poll=on_poll,
                    on_brokers_down=lambda down: self._warn_of_brokers(down, leaving),
                )
            except ReassignmentIncomplete as error:
                raise click.ClickException(
                    f"{error}.\n{_still_running()}" if error.is_running else str(error)
                ) from error
            except asyncio.CancelledError:
                raise click.ClickException(f"Interrupted. {_still_running()}") from None
        # A partition whose preferred replica is down keeps its leader, so failures are expected here.
        await elect_leaders(self._cluster, list(self.moves))

    def _warn_of_brokers(self, down: Collection[int], leaving: int | None) -> None:
        """Name each broker in `down` once, with the command that completes the moves without it."""
        remaining = len(set(self._layout.destinations) - {*down, leaving})
        for broker in sorted(set(down) - self._reported_down):
            self._reported_down.add(broker)
            planned = {key: state.replicas for key, state in self._layout.partitions.items()}
            planned |= {key: move.target for key, move in self.moves.items()}
            lacks_brokers = any(broker in replicas and len(replicas) > remaining for replicas in planned.values())
            factor = f" --replication-factor {remaining}" if lacks_brokers and remaining else ""
            then = "" if leaving is None else " Then repeat this command."
            warn(
                f"the reassignment waits for broker {broker}, which is down. Start it. If it is permanently lost, stop "
                f"this command and run {advice(f'decommission {broker}{factor} --execute')}.{then}"
            )

    async def cancel(self) -> None:
        """Cancel reassignments that are in progress. Raises ClickException if the controller rejects the request."""
        errors = await alter_reassignments(self._cluster, dict.fromkeys(self.moves))
        if errors:
            raise click.ClickException(
                _format_errors(f"Could not cancel {len(errors)} reassignment(s):", errors.values())
            )
        # A move can complete before the cancellation arrives, so its target is a valid result too.
        await wait_for_metadata(self._cluster, {key: (move.source, move.target) for key, move in self.moves.items()})

    async def set_throttle(self, bytes_per_s: int, *, unmarked: bool = False) -> None:
        await set_throttle(self._cluster, {**self._layout.in_progress, **self.moves}, bytes_per_s, unmarked=unmarked)

    async def remove_throttle(self, *, is_required: bool = True, unmarked: bool = False) -> None:
        """Remove the throttles that this or an earlier reassignment of the selected topics set, and print them.

        Moving replicas needs no access to configs. A failure is therefore only a warning, unless `is_required` is true
        or a part of a throttle has been removed. `unmarked` includes throttles that look like those of other tools.
        """
        topics = sorted({key.topic for key in (*self._layout.in_progress, *self._layout.partitions)})
        has_removed = False

        def report(removed: Removed) -> None:
            nonlocal has_removed
            has_removed = True
            _print_removed(removed)

        try:
            if await remove_throttle(self._cluster, topics, report, unmarked=unmarked):
                click.echo(
                    "The brokers keep their throttle rates while another reassignment is in progress. Run"
                    f" {advice('reassign --wait')} to wait for it and then remove them.",
                    err=True,
                )
        except (ClientError, NodeConnectionError) as error:
            if is_required or has_removed:
                raise
            warn(f"could not remove the throttles of earlier reassignments: {error}")

    def _bytes_to_copy(self, partition: TopicPartition) -> int | None:
        copies = len(self.moves[partition].adding)
        return None if copies and partition not in self._sizes else copies * self._sizes.get(partition, 0)

    def _total_bytes(self) -> int:
        return sum(self._bytes_to_copy(partition) or 0 for partition in self.moves)

    async def _bytes_left(self, pending: Collection[TopicPartition]) -> int:
        copies = [(key, broker) for key in pending for broker in self.moves[key].adding]
        copied = await replica_sizes(self._cluster, copies)
        return sum(max(self._sizes.get(copy[0], 0) - copied.get(copy, 0), 0) for copy in copies)


def _still_running() -> str:
    return (
        f"The reassignment continues in the cluster. {advice('reassign --wait')} follows it until it completes, and"
        f" {advice('reassign --cancel')} reverts it. Both commands remove the throttle."
    )


def _print_removed(removed: Removed) -> None:
    value = removed.value if len(removed.value) <= _MAX_VALUE_SHOWN else f"{removed.value[:_MAX_VALUE_SHOWN]}…"
    resource = f"{removed.resource_type.name.lower()} {removed.resource}"
    standing = "" if removed.standing is None else f"; its standing value is {removed.standing}"
    click.echo(f"Removed {removed.config}={value} from {resource}{standing}.", err=True)


def _format_errors(heading: str, errors: Iterable[Exception]) -> str:
    return "\n  ".join([heading, *map(str, islice(errors, MAX_ERRORS_SHOWN))])
