"""Options and control port discovery for the commands that control a running cluster.

@click.command("fault")
@control_command
def command(nodes: Controls, …) -> None:
    nodes[1].ask("faults")
"""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, TypeAlias

import click

from blumfeld.control.client import Control, ControlRefused
from blumfeld.launch.healthcheck import READY_FILE
from blumfeld.node.ready_file import DATA_READY_FILE, Ready

Controls: TypeAlias = dict[int, Control]
"""The control port clients of a cluster, by node ID."""
_START_HINT = (
    "Start the cluster with `blumfeld up --control-port` or `--profile test`, and select it with --data, --ready-file "
    "or --control."
)


def control_command(function: Callable[..., None]) -> Callable[..., None]:
    """Decorate a command with the options that locate a cluster's control ports.

    The command's first argument is then a mapping from each node ID to a client for that node's control port.
    """

    @click.option("--control", metavar="HOST:PORT", help="Address of the control port of one node.")
    @click.option(
        "--data",
        type=click.Path(exists=True, file_okay=False),
        help="Read the control ports from this data directory, which was passed to `blumfeld up --data`.",
    )
    @click.option(
        "--ready-file",
        "ready_files",
        multiple=True,
        type=click.Path(dir_okay=False),
        help=(
            "Read the control ports from this file, written by `blumfeld up --ready-file`; repeatable.  "
            f"[default: ${READY_FILE}]"
        ),
    )
    @click.option("--broker", type=int, metavar="ID", help="Apply to this broker only.  [default: all brokers]")
    @functools.wraps(function)
    def wrapper(
        control: str | None, data: str | None, ready_files: tuple[str, ...], broker: int | None, **others: Any
    ) -> None:
        nodes = _find_control_ports(control, data, ready_files, needs_all=broker is None)
        if broker is not None and broker not in nodes:
            raise click.ClickException(
                f"Broker {broker} does not exist. The broker IDs are {', '.join(map(str, nodes))}."
            )
        try:
            function(nodes if broker is None else {broker: nodes[broker]}, **others)
        except ControlRefused as error:
            raise click.ClickException(str(error)) from error

    return wrapper


def _find_control_ports(
    control: str | None, data: str | None, ready_files: tuple[str, ...], *, needs_all: bool
) -> Controls:
    """Return clients for the control ports given by the first of --control, --data and --ready-file.

    The other options must include those ports, as when --control names one node of the cluster in --data.
    """
    if not (control or data or ready_files):
        ready_files = tuple(filter(None, (os.environ.get(READY_FILE),)))
    found: dict[str, Controls] = {}
    if control is not None:
        node = Control(control if "://" in control else f"http://{control}", control)
        try:
            found["--control"] = {int(node.ask("node")["id"]): node}
        except ControlRefused as error:
            raise click.ClickException(str(error)) from error
    if data is not None:
        files = (Path(data, DATA_READY_FILE), *sorted(Path(data).glob(f"*/{DATA_READY_FILE}")))
        found["--data"] = _read_ready_files(files, needs_all=False)
    if ready_files:
        found["--ready-file"] = _read_ready_files(map(Path, ready_files), needs_all=needs_all)
    urls = [{str(node.url).replace("localhost:", "127.0.0.1:") for node in nodes.values()} for nodes in found.values()]
    if not all(urls[0] <= others for others in urls[1:]):
        raise click.UsageError(f"{' and '.join(found)} select different control ports. Give only one of them.")
    if nodes := next(iter(found.values()), None):
        return nodes
    location = data or ", ".join(ready_files)
    problem = f"No control port found in {location}" if location else "No cluster specified"
    raise click.ClickException(f"{problem}. {_START_HINT}")


def _read_ready_files(files: Iterable[Path], *, needs_all: bool) -> Controls:
    """Return the control ports in the ready files of one cluster. With `needs_all`, every file must have one."""
    urls: dict[str, str] = {}
    file_by_cluster: dict[str, Path] = {}
    for file in files:
        try:
            ready = Ready.read(os.fspath(file))
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise click.ClickException(f"Cannot read the ready file {file}: {error}") from error
        if ready is not None and ready.control:
            urls |= ready.control
            file_by_cluster[ready.cluster_id] = file
        elif needs_all:
            raise click.ClickException(f"No control port found in {file}. {_START_HINT}")
    if len(file_by_cluster) > 1:
        names = " and ".join(map(str, file_by_cluster.values()))
        raise click.UsageError(f"{names} belong to different clusters. Run the command once for each cluster.")
    return {int(node_id): Control(url, f"node {node_id}") for node_id, url in urls.items()}
