"""`blumfeld reassign`: move replicas between brokers and change replication factors."""

from __future__ import annotations

import json
import re
from typing import Final

import click
from click.core import ParameterSource

from blumfeld.cli.admin.hidden_topics import warn_of_hidden_topics
from blumfeld.cli.admin.reassignment_plan import ReassignmentPlan, execution_options, format_ids
from blumfeld.cli.commands.completion import complete_topics as complete_topics
from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.output import json_option
from blumfeld.cli.common.session import client_command
from blumfeld.cli.servers.broker_options import Integer
from blumfeld.client.admin.placement import Assignment, NotEnoughBrokers, rebalance
from blumfeld.client.admin.rebalancing import Layout, read_layout
from blumfeld.client.cluster import ClusterClient
from blumfeld.env.printable import warn

_EXCLUSIVE: Final = {
    "show_list": ("cancel", "wait", "execute", "no_wait", "throttle", "timeout_s", "brokers", "replicas", "factor"),
    "cancel": ("wait", "no_wait", "throttle", "timeout_s", "brokers", "replicas", "factor"),
    "wait": ("execute", "no_wait", "brokers", "replicas", "factor"),
    "replicas": ("brokers", "factor"),
    "all_topics": ("topics",),
    "no_wait": ("timeout_s",),
}
"""Options that cannot be combined, by parameter name."""


def broker_list(text: str) -> tuple[int, ...]:
    """Parse distinct broker IDs separated by commas."""
    if re.fullmatch(r" *[0-9]{1,9} *(, *[0-9]{1,9} *)*", text) is None:
        raise click.BadParameter(f"{text!r} is not a list of broker IDs, such as 1,2,3")
    brokers = tuple(int(part) for part in text.split(","))
    if len(set(brokers)) < len(brokers):
        raise click.BadParameter(f"{text!r} names a broker twice")
    return brokers


@click.command("reassign")
@click.option(
    "-t", "--topic", "topics", multiple=True, shell_complete=complete_topics, help="Reassign this topic; repeatable."
)
@click.option(
    "-p", "--partition", type=Integer(min=0), help="Select only this partition of the topic given by --topic."
)
@click.option(
    "--all", "all_topics", is_flag=True, help="Select all topics, including internal topics. This is the default."
)
@click.option(
    "-r", "--replication-factor", "factor", type=Integer(min=1), help="Change the replication factor to this number."
)
@click.option("--brokers", type=broker_list, metavar="ID,…", help="Place replicas on these brokers only.")
@click.option(
    "--replicas",
    type=broker_list,
    metavar="ID,…",
    help="Assign exactly these replicas, with the preferred leader first.",
)
@execution_options
@click.option(
    "--no-wait",
    is_flag=True,
    help=(
        "Exit as soon as the reassignment has started, without waiting for it to complete. Use this option "
        "with --execute."
    ),
)
@click.option("--list", "show_list", is_flag=True, help="List the reassignments in progress.")
@click.option("--wait", is_flag=True, help="Wait for the reassignments in progress, then remove their throttle.")
@click.option("--cancel", is_flag=True, help="Cancel the reassignments in progress and remove their throttle.")
@json_option
@client_command
async def command(
    cluster: ClusterClient,
    topics: tuple[str, ...],
    partition: int | None,
    all_topics: bool,
    factor: int | None,
    brokers: tuple[int, ...] | None,
    replicas: tuple[int, ...] | None,
    execute: bool,
    throttle: int | None,
    timeout_s: float | None,
    no_wait: bool,
    show_list: bool,
    wait: bool,
    cancel: bool,
    as_json: bool,
) -> None:
    """Spread replicas evenly across brokers, move them, or change the replication factor.

    The command prints a rack-aware plan that copies as few replicas as possible. With --execute, the command applies
    the plan and waits until the reassignment is complete. Clients keep working during a reassignment.

    \b
    Examples:
      blumfeld reassign --execute    # rebalance all topics
      blumfeld reassign --replication-factor 3 --execute
      blumfeld reassign --topic orders --brokers 2,3 --throttle 10M --execute
    """
    _check_options(click.get_current_context())
    layout = await read_layout(cluster, topics or None, partition)
    if not topics:
        await warn_of_hidden_topics(cluster)
    targets = {key: move.target for key, move in layout.in_progress.items() if key in layout.partitions}
    skipped = []
    if show_list or wait or cancel:
        empty_message = "No reassignment is in progress."
    else:
        empty_message = "Nothing to move: the partitions are already placed as requested."
        planned = _targets(layout, brokers, replicas, factor)
        skipped = [key for key in planned if layout.partitions[key].is_offline]
        targets |= {key: target for key, target in planned.items() if not layout.partitions[key].is_offline}
    plan = await ReassignmentPlan.of(cluster, layout, targets)
    if as_json:
        click.echo(json.dumps(plan.as_json(), indent=2))
    else:
        plan.show(empty_message)

    def report(text: str) -> None:
        if plan.moves and not as_json:
            click.echo(text, err=True)

    if cancel:
        await plan.cancel()
        report("Cancelled: the partitions keep their original replicas.")
    elif wait:
        if throttle is not None:
            await plan.set_throttle(throttle, unmarked=True)
        await plan.wait(timeout_s)
        report("Reassignment complete.")
    elif execute:
        await plan.start(throttle)
        if no_wait:
            report(f"Reassignment started. Run {advice('reassign --wait')} to wait for it and remove the throttle.")
        else:
            await plan.wait(timeout_s)
            report("Reassignment complete.")
    elif not show_list:
        report("Nothing was changed. Add --execute to apply this plan.")
    if cancel or wait or (execute and not (no_wait and plan.moves)):
        await plan.remove_throttle(is_required=throttle is not None, unmarked=cancel or wait)
    if skipped:
        text = (
            f"Skipped {len(skipped)} offline partition(s), such as {skipped[0]}: they have no leader to copy from."
            f" {advice('doctor')} shows how to bring them back."
        )
        if execute:
            raise click.ClickException(text)
        warn(text)


def _check_options(context: click.Context) -> None:
    flags = {parameter.name: parameter.opts[-1] for parameter in context.command.params}
    given = {name for name in flags if context.get_parameter_source(name or "") is ParameterSource.COMMANDLINE}
    for name, others in _EXCLUSIVE.items():
        for other in others:
            if {name, other} <= given:
                raise click.UsageError(f"{flags[name]} cannot be combined with {flags[other]}")
    for name in ("partition", "replicas"):
        if name in given and "topics" not in given:
            raise click.UsageError(f"{flags[name]} requires --topic")


def _targets(
    layout: Layout, brokers: tuple[int, ...] | None, replicas: tuple[int, ...] | None, factor: int | None
) -> Assignment:
    """Return the target replica list of each partition that the reassignment changes."""
    named = replicas or brokers
    for broker in named or ():
        if broker not in layout.brokers:
            raise click.ClickException(
                f"Broker {broker} is not registered. The brokers are {format_ids(layout.brokers)}."
            )
        if broker not in layout.destinations:
            reason = "has cordoned log directories" if broker in layout.cordoned else "is down"
            raise click.ClickException(f"Broker {broker} {reason} and cannot receive replicas. Choose other brokers.")
    if replicas is not None:
        return {key: replicas for key, state in layout.partitions.items() if state.replicas != replicas}
    racks = {broker: rack for broker, rack in layout.racks.items() if brokers is None or broker in brokers}
    try:
        return rebalance(layout.partitions, racks, brokers or layout.destinations, factor)
    except NotEnoughBrokers as error:
        hint = "Start more brokers" if brokers is None else "List more brokers in --brokers"
        raise click.ClickException(f"{error}.\n{hint}, or use --replication-factor {error.available}.") from error
