"""Argument parsing and client set-up that the tools share."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PATIENCE_S = 60.0
"""The default.api.timeout.ms of Apache Kafka's clients."""


class ToolParser(ArgumentParser):
    """Options as the originals take them: `--name value` and `--name=value`."""

    def __init__(self, name: str) -> None:
        super().__init__(name, description=f"A stand-in for {name} with the options below.")
        names = ("--command-config", "--producer.config", "--consumer.config")
        self.add_argument(*names, dest="command_config", help="Properties for listeners with TLS or SASL.")

    def error(self, message: str) -> NoReturn:
        self.exit(
            2, f"{self.prog}: {message}\n{self.prog} --help has what this stand-in knows; the original works too\n"
        )

    def add_bootstrap(self, *synonyms: str) -> None:
        self.add_argument("--bootstrap-server", *synonyms, dest="bootstrap", required=True, metavar="HOST:PORT")


def run_with_client(
    options: Namespace, work: Callable[[ClusterClient], Awaitable[None]], patience_s: float = PATIENCE_S
) -> int:
    """Do `work` with a client of the cluster that the options name; the exit code."""
    import asyncio

    from blumfeld.cli.session import access_by
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.errors import ClientError
    from blumfeld.cluster.link import LinkError
    from blumfeld.env.environment import Env

    async def session() -> None:
        cluster = ClusterClient(
            Env.real(),
            options.bootstrap,
            client_id="blumfeld-tools",
            timeout_s=patience_s,
            access=access_by(options.command_config),
        )
        try:
            await work(cluster)
        finally:
            await cluster.close()

    try:
        asyncio.run(session())
    except (ClientError, LinkError, ValueError) as error:
        print(f"Error while executing the command: {error}")
        return 1
    return 0


def parse_tool_properties(parser: ArgumentParser, settings: Sequence[str], known: Sequence[str]) -> dict[str, str]:
    properties = dict(setting.partition("=")[::2] for setting in settings)
    for name in properties.keys() - set(known):
        parser.error(f"the property {name} is not known here, only {', '.join(known)}")
    return properties


def run_blumfeld(arguments: Sequence[str]) -> int:
    from blumfeld.cli.main import main

    main(arguments)
    return 0
