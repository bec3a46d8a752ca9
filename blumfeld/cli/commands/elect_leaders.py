"""`blumfeld elect-leaders`: preferred and unclean leader elections."""

from __future__ import annotations

from contextlib import suppress

import click

from blumfeld.cli.admin.hidden_topics import warn_of_hidden_topics
from blumfeld.cli.admin.slow_changes import warn_if_slow
from blumfeld.cli.commands.completion import complete_topics as complete_topics
from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.output import EMPTY_CELL, json_option, show
from blumfeld.cli.common.session import client_command
from blumfeld.cli.servers.broker_options import Integer
from blumfeld.client.admin.elections import ElectionResult, elect_leaders
from blumfeld.client.admin.topology import (
    PartitionState,
    TopicPartition,
    by_topic,
    describe_partitions,
    partition_states,
)
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode


@click.command("elect-leaders")
@click.option(
    "-t",
    "--topic",
    "topics",
    multiple=True,
    shell_complete=complete_topics,
    help="Elect leaders for this topic; repeatable.",
)
@click.option(
    "-p", "--partition", type=Integer(min=0), help="Select only this partition of the topic given by --topic."
)
@click.option("--all", "all_topics", is_flag=True, help="Select all topics, including internal topics.")
@click.option(
    "--unclean/--preferred",
    default=False,
    help=(
        "The election type. --unclean makes an out-of-sync or empty replica the leader of an offline "
        "partition, which can lose records.  [default: preferred]"
    ),
)
@json_option
@client_command
async def command(
    cluster: ClusterClient,
    topics: tuple[str, ...],
    partition: int | None,
    all_topics: bool,
    unclean: bool,
    as_json: bool,
) -> None:
    """Make the preferred replica the leader of each partition, or bring offline partitions back with --unclean.

    The preferred replica is the first in the replica list, and is only elected while it is in sync. An unclean election
    skips partitions that already have a leader. The exit code is 1 if an election fails.

    \b
    Examples:
      blumfeld elect-leaders --all
      blumfeld elect-leaders --unclean --topic orders --partition 0
    """
    if all_topics == bool(topics):
        raise click.UsageError("Select partitions with either --topic TOPIC [--partition N] or --all")
    if partition is not None and not topics:
        raise click.UsageError("--partition requires --topic")
    before = await describe_partitions(cluster, topics or None, partition)
    if all_topics:
        await warn_of_hidden_topics(cluster)
    began_s = cluster.env.clock.monotonic()
    # Let the controller decide which elections are needed, because a broker's metadata can be stale.
    results = await elect_leaders(cluster, list(before), unclean=unclean)
    results = {key: result for key, result in sorted(results.items()) if result.code != ErrorCode.ELECTION_NOT_NEEDED}
    skipped = (state for key, state in before.items() if key not in results)
    if any(state.is_offline if unclean else state.leader != state.replicas[0] for state in skipped):
        warn_if_slow(cluster, began_s, "elected leaders that are not listed here")
    elected = [key for key, result in results.items() if not result.has_failed]
    after = before | await _wait_for_leaders(cluster, elected, unclean=unclean)
    rows = [
        (*key, before[key].leader, after[key].leader, result.code.name if result.has_failed else None)
        for key, result in results.items()
    ]
    if rows or as_json:
        rows = rows if as_json else [(*row[:-1], row[-1] or EMPTY_CELL) for row in rows]
        show(rows, ("topic", "partition", "old leader", "leader", "error"), as_json=as_json)
    else:
        click.echo(f"No election is needed: every selected partition has {'a' if unclean else 'its preferred'} leader.")
    failed = [key for key, result in results.items() if result.has_failed]
    if failed:
        cause = _explain(failed[0], before[failed[0]], results[failed[0]])
        raise click.ClickException(f"{len(failed)} election(s) failed. {cause}")


async def _wait_for_leaders(
    cluster: ClusterClient, elected: list[TopicPartition], *, unclean: bool
) -> dict[TopicPartition, PartitionState]:
    """Wait until the metadata shows the new leaders, and return the partition states.

    If the timeout expires first, return the latest states.
    """
    states: dict[TopicPartition, PartitionState] = {}

    async def attempt() -> None:
        states.update(partition_states(await cluster.metadata(by_topic(elected))))
        for state in (states[key] for key in elected if key in states):
            if state.is_offline or not (unclean or state.leader == state.replicas[0]):
                raise RequestFailed(ErrorCode.LEADER_NOT_AVAILABLE, "waiting for the new leaders")

    with suppress(RequestFailed):
        await cluster.retry(attempt)
    return states


def _explain(partition: TopicPartition, state: PartitionState, result: ElectionResult) -> str:
    preferred = state.replicas[0]
    if result.code == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE:
        fix = (
            "Run `blumfeld doctor` to see how to bring the partition online"
            if state.is_offline
            else "Retry when that replica is in sync"
        )
        return f"The preferred replica of {partition}, on broker {preferred}, is down or out of sync. {fix}."
    if result.code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE:
        return (
            f"No replica of {partition} is on a running broker. Start broker {' or '.join(map(str, state.replicas))},"
            " or accept the loss of the partition's records and run"
            f" {advice(f'decommission {preferred} --unclean --execute')}."
        )
    return f"{partition}: {result.code.name}: {result.message}"
