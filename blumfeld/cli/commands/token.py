"""`blumfeld token`: print a bearer token for a cluster started with `up --oauth`."""

from __future__ import annotations

import re
from pathlib import Path

import click
from click.core import ParameterSource

from blumfeld.cli.common.session import bootstrap_option
from blumfeld.config.durations import UNIT_MS, exact_duration
from blumfeld.env.printable import warn

_MAX_LIFETIME_DAYS = 1_000_000_000
"""This keeps the expiry time within the 64 bits of a timestamp."""


def _parse_seconds(context: click.Context, parameter: click.Parameter, text: str) -> float:
    if ambiguous := re.fullmatch(r"(\d+)(M?)", text.strip()):
        number, readings = ambiguous[1], "minutes or months" if ambiguous[2] else "seconds or another unit"
        raise click.BadParameter(f"{text!r} can mean {readings}. Use a duration such as {number}s, {number}m or 30d")
    try:
        lifetime_ms = exact_duration(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    if lifetime_ms > _MAX_LIFETIME_DAYS * UNIT_MS["d"]:
        raise click.BadParameter(f"{text!r} is too long. Use at most {_MAX_LIFETIME_DAYS}d")
    return float(lifetime_ms / 1000)


def _find_security_directory(port: int) -> str | None:
    """Return the security directory of the local cluster on `port`. Raises OSError."""
    from blumfeld.launch.running.recorder import running_records
    from blumfeld.node.cluster_security import security_directory_for_port

    # A cleaner of temporary files may have removed the registration of the port, so the records are needed too.
    of_stopped_node = None  # another cluster may have taken its port
    for record in running_records():
        for node in record.nodes:
            if record.security_directory and any(own == port for _, own in node.addresses):
                if node.is_running:
                    return record.security_directory
                of_stopped_node = record.security_directory
    return security_directory_for_port(port) or of_stopped_node


@click.command("token")
@click.argument("name")
@click.option(
    "--expires",
    default="1h",
    callback=_parse_seconds,
    show_default=True,
    help="Lifetime of the token, such as 5s, 10m or 1h.",
)
@click.option("--scope", "scopes", multiple=True, help="Add this scope to the token; repeatable.")
@click.option(
    "--data",
    type=click.Path(exists=True, file_okay=False),
    help="Data directory of the cluster. Required if the cluster is not running.",
)
@bootstrap_option
def command(name: str, expires: float, scopes: tuple[str, ...], data: str | None, bootstrap: str) -> None:
    """Print an OAuth bearer token for the user NAME, valid for a local cluster started with `blumfeld up --oauth`.

    \b
    Example:
      blumfeld token alice --expires 10m
    """
    from blumfeld.launch.security.token_issuer import KEY_FILE, sign
    from blumfeld.node.cluster_security import ClusterSecurity

    if data and click.get_current_context().get_parameter_source("bootstrap") is ParameterSource.COMMANDLINE:
        warn(f"--bootstrap has no effect, because the token is for the cluster in {data}.")
    port = bootstrap.partition(",")[0].rpartition(":")[2]
    try:
        directory = (
            ClusterSecurity.for_data(data).directory
            if data
            else _find_security_directory(int(port))
            if port.isdecimal()
            else None
        )
        key = None if directory is None else Path(directory, KEY_FILE).read_text()
    except FileNotFoundError:
        key = None
    except OSError as error:
        raise click.ClickException(f"{error.filename}: {error.strerror}") from error
    if key is None:
        location = data or bootstrap
        raise click.ClickException(
            f"No cluster with a token issuer was found at {location}. Start one with `blumfeld up --oauth`."
        )
    click.echo(sign(key, name, lifetime_s=expires, scopes=scopes))
