"""`blumfeld console`: serve the web console for a cluster."""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from blumfeld.cli.session import (
    UNKNOWN_TOPIC_S,
    access_by,
    bootstrap_option,
    bootstrap_servers_by,
    command_config_option,
)
from blumfeld.cli.sources import Whole
from blumfeld.client.cluster import ClusterClient, parse_servers
from blumfeld.launch.console import HOST, PASSWORD, is_loopback, open_socket, url_of
from blumfeld.launch.errors import StartError
from blumfeld.launch.healthcheck import READY_FILE
from blumfeld.launch.ready import Ready
from blumfeld.launch.text_files import read_text_file

if TYPE_CHECKING:
    from blumfeld.security.access import Access

REQUEST_TIMEOUT_MS = 10_000
CONNECT_TIMEOUT_MS = 3_000


@click.command("console")
@click.argument("servers", metavar="[HOST:PORT[,…]]", required=False)
@bootstrap_option
@command_config_option
@click.option("--port", type=Whole(0, 65535), help="Of the pages; 0: any.  [default: 9080, or a free one]")
@click.option("--host", default=HOST, show_default=True, help="Of the pages. What others reach needs a password.")
@click.option("--password", envvar=PASSWORD, show_envvar=True, help="What one has to know to see them.")
@click.option("--password-file", type=click.Path(exists=True, dir_okay=False), help="Has it in its first line.")
@click.option("--no-password", is_flag=True, help="All users of this machine may do what the console may.")
@click.option(
    "--schemas",
    type=click.Path(exists=True, file_okay=False),
    help="Has files by which records are read: orders-value.avsc, orders-key.proto.  [default: in memory]",
)
@click.option("--read-only", is_flag=True, help="Nothing can be changed there.")
@click.option(
    "--ready-file",
    "ready_files",
    multiple=True,
    envvar=READY_FILE,
    type=click.Path(dir_okay=False),
    help="What `up` wrote there, instead of HOST:PORT: it names the control ports, too.",
)
@click.option("--socket", "descriptor", type=int, hidden=True, help="One that listens, from who started us.")
@click.option("--stop-with-stdin", is_flag=True, hidden=True)
@click.pass_context
def command(
    context: click.Context,
    servers: str | None,
    bootstrap: str,
    command_config: str | None,
    port: int | None,
    host: str,
    password: str | None,
    password_file: str | None,
    no_password: bool,
    schemas: str | None,
    read_only: bool,
    ready_files: tuple[str, ...],
    descriptor: int | None,
    stop_with_stdin: bool,
) -> None:
    """Serve a web console for a cluster's topics, groups, brokers and configs. Press Ctrl-C to stop.

    \\b
    Examples:
      blumfeld console
      blumfeld console localhost:9092 --port 9080 --read-only
    """
    try:
        is_named = (
            servers
            or context.get_parameter_source("bootstrap") is ParameterSource.COMMANDLINE
            or bootstrap_servers_by(command_config)
        )
        if password_file is not None:
            password = _first_line(password_file)
        nodes = [] if is_named else _read(ready_files)
        if command_config is None:
            command_config = next((node.clients["java"] for node in nodes if "java" in node.clients), None)
        asked = ",".join(node.bootstrap_servers for node in nodes if node.brokers) or servers or bootstrap
        access = access_by(command_config)
        _check(host, password or "", has_login=access.login is not None, no_password=no_password)
        parse_servers(asked, access)
        listening = open_socket(host, port) if descriptor is None else socket.socket(fileno=descriptor)
        click.echo(f"blumfeld console  {url_of(listening)}\n  cluster  {asked}")
        files = [] if is_named else ready_files
        _run(asked, access, listening, password or "", schemas, read_only, files, stop_with_stdin)
    except (ValueError, StartError) as error:
        raise click.ClickException(str(error)) from error


def _first_line(file: str) -> str:
    """Return the password in the first line of `file`. Raises StartError if the line is empty."""
    password = read_text_file(file).partition("\n")[0]
    if not password:
        raise StartError(f"{file} has no password in its first line")
    return password


def _check(host: str, password: str, *, has_login: bool, no_password: bool) -> None:
    """Raise StartError if a password is required but missing. Console users act with the console's credentials."""
    if password:
        return
    by = f"say it by ${PASSWORD} or --password-file"
    if not is_loopback(host):
        raise StartError(f"others reach {host}, so the console needs a password: {by}")
    if has_login and not no_password:
        raise StartError(
            "the console logs in to the cluster, and all users of this machine could do what it may there:"
            f" it needs a password ({by}), or --no-password"
        )


def _read(files: Sequence[str]) -> list[Ready]:
    """Read the ready files and skip those of nodes that are not running. Raises ValueError."""
    found = []
    for file in files:
        try:
            found.append(Ready.read(file))
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ValueError(f"{file} is no ready file that can be read: {error}") from error
    return [ready for ready in found if ready is not None]


def _control_ports(files: Sequence[str]) -> Mapping[int, str]:
    """Return the current control port URL of each node, read from the ready files."""
    return {int(node): url for ready in _read(files) for node, url in ready.control.items()}


def _run(
    servers: str,
    access: Access,
    listening: socket.socket,
    password: str,
    schemas: str | None,
    read_only: bool,
    ready_files: Sequence[str],
    stop_with_stdin: bool,
) -> None:
    """Serve the console until a shutdown is requested."""
    import asyncio
    import logging

    from blumfeld.console.console import Console
    from blumfeld.console.control import Controls
    from blumfeld.console.door import Door
    from blumfeld.console.schemas import Schemas
    from blumfeld.console.serving import serve
    from blumfeld.env.environment import Env
    from blumfeld.launch.shutdown_signals import listen_for_the_end

    logging.basicConfig(
        format="console | %(asctime)s.%(msecs)03d %(levelname)s %(message)s", datefmt="%Y-%m-%d %H:%M:%S"
    )
    env = Env.real()

    def connect() -> ClusterClient:
        return ClusterClient(
            env,
            servers,
            client_id="blumfeld-console",
            unknown_topic_s=UNKNOWN_TOPIC_S,
            request_timeout_ms=REQUEST_TIMEOUT_MS,
            connect_timeout_ms=CONNECT_TIMEOUT_MS,
            access=access,
        )

    async def main() -> None:
        stopping = asyncio.Event()
        listen_for_the_end(stopping, stop_with_stdin)
        door = Door(env, password, listening.getsockname()[1])
        controls = Controls(partial(_control_ports, ready_files), ready_files)
        console = Console(connect, door, is_read_only=read_only, controls=controls, schemas=Schemas(schemas))
        await serve(console, listening, stopping)

    try:
        from uvloop import run
    except ImportError:
        from asyncio import run
    run(main())
