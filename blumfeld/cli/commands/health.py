"""`blumfeld health`: check that the local node responds. Containers use it as their health check.

If there are no options and the node has written a ready file, `__main__` bypasses this module and runs the faster check
in `blumfeld.launch.healthcheck`.
"""

from __future__ import annotations

import os

import click

from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.startup_errors import report_startup_errors


@click.command("health")
@click.option(
    "--profile",
    type=broker_options.profile_type,
    default="durable",
    show_default=True,
    help="Named set of defaults for the broker properties.",
)
@broker_options.config_file
@broker_options.settings
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(0, 1_000_000_000),
    metavar="SECONDS",
    default=2.5,
    show_default=True,
    help="Time to wait for a response, in seconds.",
)
def command(profile: str, config_file: str | None, settings: tuple[str, ...], timeout_s: float) -> None:
    """Check that the local node responds on its first listener. The exit code is 0 if it does, and 1 otherwise.

    The listener is taken from the KAFKA_* environment variables, --config and --set.

    \b
    Example:
      blumfeld health --config server.properties
    """
    from blumfeld.config.listeners import parse_listeners
    from blumfeld.launch.healthcheck import HealthCheckError, check_nodes
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import resolve

    with report_startup_errors():
        request = StartOptions(profile=profile, config_file=config_file, settings=settings)
        config = resolve(request, os.environ, dry=True).config
        listeners = parse_listeners(config)
    endpoint = (listeners.broker or listeners.controller)[0]
    try:
        address = check_nodes([(endpoint.host, endpoint.port, endpoint.security_protocol.endswith("SSL"))], timeout_s)
    except HealthCheckError as error:
        raise click.ClickException(f"Node {config.node_id} is not healthy: {error}") from error
    click.echo(f"Node {config.node_id} is healthy at {address}")
