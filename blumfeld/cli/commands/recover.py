"""`blumfeld recover`: offline repairs of stopped nodes. The logic is in `recovery/`."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial, reduce
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from blumfeld.cli.commands.format import check_cluster_id
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.startup_errors import report_startup_errors

if TYPE_CHECKING:
    from blumfeld.node.plan import Plan
    from blumfeld.recovery.nodes import StoppedNode
    from blumfeld.recovery.repair import Repair

_COMMON = (
    click.option(
        "--data",
        type=click.Path(exists=True, file_okay=False),
        help="Data directory of the cluster, which was passed to `blumfeld up --data`.",
    ),
    broker_options.config_file,
    broker_options.settings,
    click.option(
        "--execute/--dry-run", default=False, help="Apply the changes, or only print them.  [default: dry-run]"
    ),
)


def _common_options(command: Callable[..., None]) -> Callable[..., None]:
    return reduce(lambda decorated, option: option(decorated), reversed(_COMMON), command)


class _Target(NamedTuple):
    nodes: list[StoppedNode]
    plan: Plan
    cluster_directory: str | None


@contextmanager
def _locked(execute: bool, data: str | None, config_file: str | None, settings: tuple[str, ...]) -> Iterator[_Target]:
    """Find the stopped nodes that the options select, and lock them for the duration of a repair."""
    import logging

    from blumfeld.env.environment import Env
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import resolve, resolve_planned
    from blumfeld.node.plan import PLAN_FILE, Plan, has_security_files, is_cluster_directory
    from blumfeld.recovery.nodes import stopped_nodes
    from blumfeld.storage.errors import StorageError

    context, loading = click.get_current_context(), logging.getLogger("blumfeld.storage.loading")
    context.call_on_close(partial(loading.setLevel, loading.level))
    loading.setLevel(logging.ERROR)  # opening the logs would list the strays again
    request = StartOptions(data=data, config_file=config_file, settings=settings)
    with report_startup_errors():
        resolved = resolve(request, os.environ, dry=True)
        plan, configs = resolved.plan, {resolved.node_id: resolved.config}
        cluster_directory = (
            resolved.cluster_directory
            if resolved.cluster_directory is not None and is_cluster_directory(resolved.cluster_directory)
            else None
        )
        if not resolved.config.keeps_data:
            raise click.UsageError(
                "No data directory is configured. Select the stopped node with --data, --config or the KAFKA_* "
                "variables, as for `blumfeld up`."
            )
        if cluster_directory is not None:
            plan = Plan.load(os.path.join(cluster_directory, PLAN_FILE))
        if len(plan.nodes) > 1:  # a single node keeps the directories that `resolve` chose, as in `up`
            configs = {node.id: resolve_planned(plan, node.id, request, os.environ).config for node in plan.nodes}
        try:
            with stopped_nodes(Env.real(), configs, is_dry_run=not execute) as nodes:
                is_private = any(not os.stat(path).st_mode & 0o077 for node in nodes for path in node.log_dirs)
                if is_private or resolved.config.has_secrets or has_security_files(cluster_directory):
                    context.call_on_close(partial(os.umask, os.umask(0o077)))  # the metadata holds credentials
                yield _Target(nodes, plan, cluster_directory)
        except StorageError as error:
            raise click.ClickException(str(error)) from error


def _finish(repair: Repair, execute: bool) -> None:
    """Print a repair plan, and apply it if `execute` is true."""
    for line in repair.findings:
        click.echo(line)
    if not repair.steps:
        click.echo("Nothing to change.")
        return
    click.echo("Changes:")
    for line in repair.changes:
        click.echo(f"  {line}")
    if not execute:
        click.echo("Dry run: nothing was changed. Add --execute to apply these changes.")
        return
    _apply(repair)
    for line in (*(f"Metadata backup: {path}" for path in repair.backups), "Done.", *repair.next_steps):
        click.echo(line)
    if repair.skipped:
        topics = ", ".join(repair.skipped)
        raise click.ClickException(f'Not all stray logs of {topics} were restored. See "Skipped" above for the fix.')


def _apply(repair: Repair) -> None:
    """Apply a repair. If Ctrl-C, SIGTERM or a disk error interrupts it, raise a ClickException with what to do."""
    from blumfeld.node.errors import explain_os_error
    from blumfeld.storage.errors import StorageError

    if threading.current_thread() is threading.main_thread():
        previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
        click.get_current_context().call_on_close(partial(signal.signal, signal.SIGTERM, previous))
    how = "Run the same command again to finish it, before you start any node."
    try:
        repair.apply()
    except KeyboardInterrupt:
        raise click.ClickException(f"The repair was interrupted. {how}") from None
    except (OSError, StorageError) as error:
        cause = explain_os_error(error) if isinstance(error, OSError) else error
        raise click.ClickException(f"{cause}\nThe repair is incomplete. Remove the cause. {how}") from error


@click.group("recover", cls=ForwardingGroup)
def command() -> None:
    """Repair stopped nodes: rebuild a quorum, restore stray logs, detach a copied cluster, or upgrade old metadata.

    Select the nodes with --data, --config, --set or KAFKA_* variables, as you would for `blumfeld up`. Every subcommand
    is a dry run unless --execute is given. A subcommand backs up the metadata before it changes anything. If it is
    interrupted, run it again.

    \b
    Example:
      blumfeld recover quorum --data ./data
    """


@command.command("quorum")
@_common_options
@click.option(
    "--node",
    type=int,
    help=(
        "Rebuild the quorum from the node with this ID in the --data directory.  [default: the node with the "
        "newest metadata]"
    ),
)
@click.option(
    "--metadata",
    type=click.Path(exists=True, file_okay=False),
    help=(
        "Rebuild the quorum from this metadata backup. Also restore the partition logs that were renamed to *-stray, "
        "if their topics are in the backup."
    ),
)
def quorum(node: int | None, metadata: str | None, execute: bool, **where: Any) -> None:
    """Make a surviving node the only voter after a majority of the voters is lost, or repair damaged metadata.

    All controllers must be stopped. Metadata changes that were stored only on the lost voters cannot be recovered.

    \b
    Example:
      blumfeld recover quorum --data ./data --execute
    """
    import asyncio

    from blumfeld.recovery.former_quorum import require_quorum_down
    from blumfeld.recovery.rebuild import plan_rebuild

    with _locked(execute, **where) as target:
        asyncio.run(require_quorum_down(target.nodes))
        _finish(plan_rebuild(target.nodes, node, metadata and os.path.abspath(metadata)), execute)


@command.command("rejoin")
@_common_options
@click.option("--node", type=int, help="ID of the node in the --data directory that should rejoin the quorum.")
@click.option(
    "--cluster-id",
    callback=check_cluster_id,
    help=(
        "ID that `blumfeld recover copy` assigned to a copied cluster. The node joins that cluster instead of the "
        "original one."
    ),
)
def rejoin(node: int | None, cluster_id: str | None, execute: bool, **where: Any) -> None:
    """Clear a former voter's metadata so that it can join the rebuilt quorum. Its partition logs are kept.

    \b
    Example:
      blumfeld recover rejoin --config server.properties
    """
    from blumfeld.recovery.rebuild import plan_rejoin

    with _locked(execute, **where) as target:
        nodes = [stopped_node for stopped_node in target.nodes if node in (None, stopped_node.id)]
        if len(nodes) != 1:
            raise click.UsageError(
                "Use --node to select the node that should rejoin the quorum. The node IDs are "
                f"{[stopped_node.id for stopped_node in target.nodes]}."
            )
        if cluster_id is not None and target.cluster_directory is not None:
            raise click.UsageError(
                "--cluster-id cannot be used with a --data directory that contains cluster.json. To change the "
                "cluster ID of that directory, use `blumfeld recover copy`."
            )
        _finish(plan_rejoin(nodes, cluster_id), execute)


@command.command("strays")
@_common_options
@click.option("-t", "--topic", "topics", multiple=True, help="Restore only the stray logs of this topic; repeatable.")
@click.option("--as", "new_name", metavar="NAME", help="Restore the topic given by --topic under this new name.")
def strays(topics: tuple[str, ...], new_name: str | None, execute: bool, **where: Any) -> None:
    """Restore partition logs that were renamed to *-stray, and recreate their topics if needed.

    An existing log that has records is never replaced. The exit code is 1 if only part of the topics given by --topic
    is restored.

    \b
    Example:
      blumfeld recover strays --data ./data --topic orders
    """
    from blumfeld.recovery.strays import plan_restore

    if new_name is not None and len(topics) != 1:
        raise click.UsageError("--as requires exactly one --topic")
    with _locked(execute, **where) as target:
        _finish(plan_restore(target.nodes, topics, new_name), execute)


@command.command("copy")
@_common_options
@click.option(
    "--port", type=broker_options.Integer(0, 65535), help="The first broker's new port.  [default: any free port]"
)
@click.option("--cluster-id", callback=check_cluster_id, help="The new cluster ID.  [default: a new base64 UUID]")
def copy(port: int | None, cluster_id: str | None, execute: bool, **where: Any) -> None:
    """Give a copied data directory its own cluster ID, quorum and ports, so that it can run beside the source cluster.

    \b
    Example:
      blumfeld recover copy --data ./data --execute
    """
    from blumfeld.recovery.cluster_copy import plan_copy, require_inside

    with _locked(execute, **where) as target:
        if port is not None and target.cluster_directory is None:
            raise click.UsageError(
                "--port requires a --data directory that contains cluster.json. "
                "To change the port of this node, set its `listeners` property."
            )
        if directory := target.cluster_directory or where["data"]:
            require_inside(directory, target.nodes)
        repair = plan_copy(
            target.nodes, target.plan, target.cluster_directory, os.environ, port=port or 0, cluster_id=cluster_id
        )
        _finish(repair, execute)


@command.command("upgrade")
@_common_options
def upgrade(execute: bool, **where: Any) -> None:
    """Upgrade the metadata of a single Apache Kafka 3.3 to 3.6 node in KRaft mode, so that Blumfeld can start on it.

    This raises metadata.version to 3.7-IV2, which those releases cannot read. The partition logs are not changed.

    \b
    Example:
      blumfeld recover upgrade --config server.properties --execute
    """
    from blumfeld.recovery.upgrade import plan_upgrade

    with _locked(execute, **where) as target:
        _finish(plan_upgrade(target.nodes), execute)
