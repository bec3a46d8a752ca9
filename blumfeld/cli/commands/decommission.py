"""`blumfeld decommission`: move all replicas off a broker and unregister it.

A running broker registers again when it loses its registration, so only a stopped broker is unregistered.
"""

from __future__ import annotations

import asyncio
import json
import shlex
from contextlib import suppress
from typing import Final

import click

from blumfeld.cli.admin.reassignment_plan import ReassignmentPlan, execution_options, format_ids
from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.output import json_option
from blumfeld.cli.common.session import client_command
from blumfeld.cli.servers.broker_options import Integer
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.client.admin.elections import elect_leaders
from blumfeld.client.admin.features import describe_features
from blumfeld.client.admin.gap_list import first_names
from blumfeld.client.admin.nodes import quorum
from blumfeld.client.admin.placement import Assignment, NotEnoughBrokers, drain
from blumfeld.client.admin.reassignments import alter_reassignments
from blumfeld.client.admin.rebalancing import Layout, read_layout
from blumfeld.client.admin.rights import hidden_topics_of, known_hidden_topics, may_have_authorizer
from blumfeld.client.admin.topology import describe_brokers, unregister_broker
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError, NodeConnectionError, RequestFailed, naming_changes
from blumfeld.cluster.metadata.features import KRAFT_VERSION
from blumfeld.env.printable import warn
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.recovery.node_removal import check_node, remove_node

FENCING_TIMEOUT_S: Final = 20.0
"""The maximum wait for the controller to fence an unresponsive broker. The default session timeout is 9 s."""
POLL_INTERVAL_S: Final = 0.2


@click.command("decommission")
@click.argument("broker", type=Integer(min=0, max=2**31 - 1))
@click.option(
    "-r",
    "--replication-factor",
    "factor",
    type=Integer(min=1),
    help=(
        "Reduce the replication factor to at most this number for each partition that has a replica on BROKER. Use "
        "this option if too few brokers remain for the current replication factor."
    ),
)
@click.option(
    "--unclean",
    is_flag=True,
    help=(
        "Run an unclean leader election for each offline partition that has a replica on BROKER. The new leader is "
        "an out-of-sync or empty replica, so records can be lost."
    ),
)
@click.option(
    "--data",
    type=click.Path(exists=True, file_okay=False),
    help=(
        "Also remove the stopped broker from this data directory, so that `blumfeld up --data` no longer "
        "starts that broker."
    ),
)
@execution_options
@json_option
@client_command
async def command(
    cluster: ClusterClient,
    broker: int,
    factor: int | None,
    unclean: bool,
    data: str | None,
    execute: bool,
    throttle: int | None,
    timeout_s: float | None,
    as_json: bool,
) -> None:
    """Move all replicas off BROKER and remove it from the cluster.

    The command prints a plan, and applies it only if --execute is given. If BROKER is down, it is unregistered once its
    replicas are replaced. If BROKER is running, stop it after the replicas have moved and run the same command again.

    \b
    Examples:
      blumfeld decommission 4
      blumfeld decommission 4 --execute
    """
    if data is not None:
        with report_startup_errors():
            check_node(data, broker, (await cluster.retry(lambda: cluster.metadata([]))).cluster_id)
    await _wait_until_fenced_if_stopped(cluster, broker)
    layout = await read_layout(cluster)
    plan = await _plan(cluster, layout, broker, factor)
    registration = layout.brokers.get(broker)
    if registration is None and not plan.moves and data is None:
        raise click.ClickException(
            f"Broker {broker} is not registered and holds no replicas. The brokers are {format_ids(layout.brokers)}."
        )
    is_running = registration is not None and not registration.is_fenced
    offline = [key for key in plan.moves if layout.partitions[key].is_offline]
    has_authorizer = await may_have_authorizer(cluster)
    if not as_json:
        visible = " of visible topics" if not plan.moves and await known_hidden_topics(cluster) else ""
        plan.show(f"Broker {broker} holds no replicas{visible}.")
    if offline and not unclean:
        text = (
            f"{len(offline)} partition(s) of broker {broker}, such as {offline[0]}, have no leader to copy from. "
            "Start the brokers that hold their records. If the records are lost, add --unclean to continue without "
            "them."
        )
        if execute:
            raise click.ClickException(f"{text}\nNothing was changed.")
        warn(text)
    if execute:
        await plan.start(throttle)
        await _elect_unclean(cluster, {key: plan.moves[key].target for key in offline})
        await plan.wait(timeout_s, leaving=broker)
        await plan.remove_throttle(is_required=throttle is not None)
        if (await _plan(cluster, await read_layout(cluster), broker, factor)).moves:
            raise click.ClickException(
                f"Broker {broker} received new replicas during the reassignment. Run the command again."
            )
    hidden = await _hidden_topics(cluster, broker, is_running=is_running) if has_authorizer else []
    if execute and not is_running and registration is not None:
        with naming_changes("moved") as moved:
            moved += map(str, plan.moves)
            await unregister_broker(cluster, broker)
    voter_step = await _voter_step(cluster, broker)
    steps = [] if execute else ["Add --execute to apply this plan."]
    if voter_step is not None:
        steps.append(voter_step)
    data_option = "" if data is None else f" --data {shlex.quote(data)}"
    rerun_command = advice(f"decommission {broker}{data_option} --execute")
    if hidden:
        steps = [f"Keep broker {broker} running, and repeat the command as a user who may describe all topics."]
    elif is_running:
        steps.append(f"Stop broker {broker}, then run {rerun_command} to unregister it.")
    elif data is not None and voter_step is not None:
        steps.append(f"Run {rerun_command} to remove the node from {data}.")
    elif data is not None and execute:
        with report_startup_errors():
            old_directory = remove_node(data, broker)
        steps += (
            []
            if old_directory is None
            else [f"`blumfeld up` no longer starts node {broker}. Delete its old files in {old_directory}."]
        )
    if as_json:
        result = {
            "broker": broker,
            "moves": plan.as_json(),
            "executed": execute,
            "unregistered": execute and not is_running,
            "voter": voter_step is not None,
            "next_steps": steps,
        }
        click.echo(json.dumps(result, indent=2))
    if hidden:
        text = f"Broker {broker} holds topics that the user is not authorized to describe: {first_names(hidden)}."
        if execute:
            raise click.ClickException(f"{text}\nMoved only the {len(plan.moves)} partition(s) of the plan. {steps[0]}")
        warn(f"{text} The plan omits them.")
    if as_json:
        return
    replicas = "replicas of visible topics" if hidden is None else "replicas"
    done = f"Broker {broker} holds no {replicas} now." if is_running else f"Broker {broker} is unregistered."
    click.echo(done if execute else "Nothing was changed.", err=True)
    for number, step in enumerate(steps, start=1):
        click.echo(f"  {number}. {step}", err=True)
    if execute and not is_running and data is None:
        click.echo(
            "If the cluster was started with `blumfeld up --data DIR`, also run"
            f" {advice(f'decommission {broker} --data DIR --execute')} and restart the cluster. Otherwise"
            " `blumfeld up` starts the removed broker again and counts it when choosing default replication factors.",
            err=True,
        )


async def _hidden_topics(cluster: ClusterClient, broker: int, *, is_running: bool) -> list[str] | None:
    """Return the broker's topics that the user may not describe. Warn and return None if they are unknown."""
    cause = "the broker is not running"
    if is_running:
        try:
            return await hidden_topics_of(cluster, broker)
        except (ClientError, NodeConnectionError) as error:
            cause = str(error).rstrip(".")
    warn(
        f"cannot check whether broker {broker} holds topics that the user is not authorized to describe: "
        f"{cause}. Keep its data unless the user may describe all topics."
    )
    return None


async def _wait_until_fenced_if_stopped(cluster: ClusterClient, broker: int) -> None:
    """Wait for the controller to fence an unreachable broker, for at most `FENCING_TIMEOUT_S`.

    Return immediately if the broker responds or is not registered.
    """
    clock = cluster.env.clock
    deadline = clock.monotonic() + FENCING_TIMEOUT_S
    while clock.monotonic() < deadline:
        registration = (await describe_brokers(cluster)).get(broker)
        if registration is None or registration.is_fenced:
            return
        with suppress(ClientError, NodeConnectionError):
            await cluster.broker(broker, MetadataRequest(topics=[]), timeout_ms=3000)
            return
        await asyncio.sleep(POLL_INTERVAL_S)


async def _plan(cluster: ClusterClient, layout: Layout, broker: int, factor: int | None) -> ReassignmentPlan:
    if not set(layout.destinations) - {broker}:
        raise click.ClickException(
            f"No other running broker can take the replicas of broker {broker}. Add a broker first."
        )
    targets = {key: move.target for key, move in layout.in_progress.items() if broker in move.removing}
    try:
        targets |= drain(layout.partitions, layout.racks, layout.destinations, broker, factor)
    except NotEnoughBrokers as error:
        raise click.ClickException(
            f"{error}.\nAdd a broker first, or keep fewer replicas with --replication-factor {error.available}."
        ) from error
    return await ReassignmentPlan.of(
        cluster, layout, {key: target for key, target in targets.items() if key in layout.partitions}
    )


async def _elect_unclean(cluster: ClusterClient, targets: Assignment) -> None:
    """Run unclean leader elections for the offline partitions in `targets`, a map from partitions to new replicas."""
    for partition, result in (await elect_leaders(cluster, list(targets), unclean=True)).items():
        if result.has_failed:
            raise RequestFailed(result.code, f"unclean election for {partition}", result.message)
    # A controller completes a reassignment on an ISR change or a request, but not on an election.
    for error in (await alter_reassignments(cluster, targets)).values():
        raise error


async def _voter_step(cluster: ClusterClient, broker: int) -> str | None:
    """Return instructions for removing the node from the quorum, or None if it is not a voter."""
    if not await cluster.supports(DescribeQuorumRequest, 0):  # a cluster that uses ZooKeeper
        return None
    voters = [each.node_id for each in (await quorum(cluster)).replicas if each.is_voter]
    if broker not in voters:
        return None
    remove = advice(f"quorum --remove {broker}")
    if len(voters) == 1:
        step = (
            f"Node {broker} is the only controller, so the cluster is unavailable without it. Add another controller"
            f" with {advice('quorum --add ID@HOST:PORT')}, then run {remove}."
        )
    else:
        step = f"Node {broker} is also a controller. Remove it from the quorum: {remove}."
    if not any(each.name == KRAFT_VERSION and each.level for each in await describe_features(cluster)):
        step += " The quorum is static (controller.quorum.voters), so first run"
        step += f" {advice('features --dynamic-quorum --execute')}."
    return step
