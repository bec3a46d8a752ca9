"""Argument parsing and client setup shared by the emulated Kafka tools."""

from __future__ import annotations

import os
import re
import sys
from argparse import SUPPRESS, Action, ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, NoReturn, TextIO

from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

TIMEOUT_S = 60.0
"""The default.api.timeout.ms of Apache Kafka's clients."""


def kafka_release() -> str:
    """Return the Apache Kafka release that this version of Blumfeld implements, such as `4.4`."""
    from blumfeld.cluster.metadata.releases import LATEST_LEVEL, release_of

    return release_of(LATEST_LEVEL)


class _PrintVersion(Action):
    def __call__(self, parser: ArgumentParser, *_: object, **__: object) -> NoReturn:
        print(f"{kafka_release()}.0")
        parser.exit()


class SingleValue(Action):
    """An argparse action that rejects an option if it is repeated with a different value."""

    def __call__(self, parser: ArgumentParser, options: Namespace, value: object, name: str | None = None) -> None:
        value = self.const if self.nargs == 0 else value
        if getattr(options, self.dest) not in (None, value):
            parser.error(f"{name}, or an alternative to it, was given more than once")
        setattr(options, self.dest, value)


class LastValue(Action):
    """An argparse action that warns if an option is repeated with a different value, and keeps the last one."""

    def __call__(self, parser: ArgumentParser, options: Namespace, value: object, name: str | None = None) -> None:
        if getattr(options, self.dest) not in (None, value):
            warn(f"{name} was given more than once. The last one is used.")
        setattr(options, self.dest, value)


class ToolParser(ArgumentParser):
    """The argument parser for the emulated Kafka tools, with helpers for their shared options."""

    def __init__(self, prog: str, **attributes: Any) -> None:
        super().__init__(
            prog, description=f"Blumfeld's emulation of {prog}. Only the options below are supported.", **attributes
        )
        self._needs_cluster = False
        self.add_argument("--version", action=_PrintVersion, nargs=0, default=SUPPRESS, help="Print the Kafka version.")

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{self.prog}: {message}\nRun `{self.prog} --help` for the supported options.\n")

    def add_bootstrap(
        self, *synonyms: str, config_synonyms: Sequence[str] = (), last_config_wins: bool = False
    ) -> None:
        """Add the options that select a cluster and authenticate with it.

        `last_config_wins` is for the tools whose original accepts a repeated `--command-config`.
        """
        self._needs_cluster = True
        self.add_argument(
            "--bootstrap-server", *synonyms, dest="bootstrap", action=SingleValue, type=with_hosts, metavar="HOST:PORT"
        )
        names = ("--command-config", "--producer.config", "--consumer.config", *config_synonyms)
        self.add_argument(
            *names,
            dest="command_config",
            action="store" if last_config_wins else SingleValue,
            metavar="FILE",
            help="Client properties file.",
        )
        self.add_argument("--zookeeper", type=self._reject_zookeeper, help=SUPPRESS)

    def add_client_properties(self, synonym: str, known: Sequence[str]) -> None:
        """Add `--command-property`, which overrides the file. It accepts security settings and the names in `known`."""
        names = (*known, "client.id")

        def setting(text: str) -> tuple[str, str]:
            name, _, value = text.partition("=")
            if name not in names and not name.startswith(("security.", "ssl.", "sasl.")):
                self.error(f"the client property {name} is not supported; use security settings or {', '.join(names)}")
            return name, value

        self.add_argument("--command-property", synonym, action="append", type=setting, metavar="NAME=VALUE")

    def _reject_zookeeper(self, _: str) -> NoReturn:
        self.error("--zookeeper is not supported (Apache Kafka 4 has no such option either); use --bootstrap-server")

    def add_actions(self, *names: str) -> None:
        """Add a required group of mutually exclusive flags, and store the chosen name as `action`."""
        group = self.add_mutually_exclusive_group(required=True)
        for name in names:
            group.add_argument(f"--{name}", dest="action", action="store_const", const=name)

    def parse(self, arguments: Sequence[str]) -> Namespace:
        """Parse the arguments, or exit with a usage error."""
        # Kafka's parser also accepts a long option with one dash.
        short = {name[1:] for name in self._option_string_actions if name.startswith("--")}
        options = self.parse_args([f"-{word}" if word.partition("=")[0] in short else word for word in arguments])
        if self._needs_cluster and options.bootstrap == "":
            self.error("--bootstrap-server is empty")
        if self._needs_cluster and options.bootstrap is None and options.command_config is None:
            self.error("--bootstrap-server is required")
        return options

    def allow_only_with(self, options: Namespace, actions: Sequence[str], *names: str) -> None:
        """Check that the options in `names` are used only with the actions in `actions`.

        Exit with a usage error otherwise.
        """
        for name in names:
            attribute = name.replace("-", "_")
            if options.action not in actions and getattr(options, attribute) != self.get_default(attribute):
                self.error(f"--{name} cannot be used with --{options.action}")


def explained(parse: Callable[[str], object]) -> Callable[[str], object]:
    """Return an argparse type that shows the message of a ValueError from `parse`, which argparse would hide."""

    def convert(text: str) -> object:
        try:
            return parse(text)
        except ValueError as error:
            raise ArgumentTypeError(str(error)) from error

    return convert


def with_hosts(servers: str) -> str:
    """Replace an empty host, as in `:9092`, with localhost. Java resolves it that way."""
    return re.sub(r"(^|,|://)\s*:(?=\d+\s*(,|$))", r"\1localhost:", servers)


def _config_of_run(servers: str) -> str | None:
    """Return the client properties file that `blumfeld run` provides, if `servers` are brokers that it started."""

    def addresses(text: str) -> set[str]:
        return {part.strip().rpartition("://")[2].replace("localhost:", "127.0.0.1:") for part in text.split(",")}

    is_own = addresses(servers) <= addresses(os.environ.get("KAFKA_BOOTSTRAP_SERVERS", ""))
    return (os.environ.get("BLUMFELD_COMMAND_CONFIG") or None) if servers and is_own else None


def connect(options: Namespace, timeout_s: float = TIMEOUT_S, servers: str | None = None) -> ClusterClient:
    """Create a client for `servers`, or for the cluster that the options name. Raises ValueError."""
    from blumfeld.cli.common.client_config import bootstrap_servers_in, build_client_security, read_client_config
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.env.environment import Env

    path = _config_of_run(options.bootstrap or "") if options.command_config is None else options.command_config
    if "client_properties" not in options:  # the file may be a pipe, which can be read only once
        options.client_properties = {} if path is None else read_client_config(path)
    overrides = dict(getattr(options, "command_property", None) or ())
    options.client_properties |= overrides
    servers = servers or options.bootstrap or bootstrap_servers_in(options.client_properties, path)
    if not servers:
        raise ValueError(f"--bootstrap-server is required, because {path} does not set bootstrap.servers")
    access = build_client_security(options.client_properties, path or ("--command-property" if overrides else None))
    client_id = options.client_properties.get("client.id", "blumfeld-tools")
    return ClusterClient(
        Env.real(), with_hosts(servers), client_id=client_id, timeout_s=timeout_s, access=access, warn=warn
    )


def client_setting(options: Namespace, name: str, choices: Sequence[str], option: str | None = None) -> str:
    """Return the value of `option`, else of the client property `name`, else the first choice. Raises ValueError."""
    value: str = (option or options.client_properties.get(name, choices[0])).strip().lower()
    if option == "":
        warn(f"the option for {name} is empty, so {value} is used.")
    if value not in choices:
        raise ValueError(f"{name}={value} is not supported with these options; use {' or '.join(choices)}")
    return value


def run_with_client(
    options: Namespace,
    work: Callable[[ClusterClient], Awaitable[int | None]],
    timeout_s: float = TIMEOUT_S,
    errors: TextIO | None = None,
    *,
    expects_signal: bool = False,
) -> int:
    """Run `work` with a client for the cluster that the options name, and return the exit code.

    An error is printed to `errors`, or to standard output as Kafka's admin tools do. Ctrl-C causes a warning, unless
    `expects_signal` is set.
    """
    import asyncio

    from blumfeld.cli.common.exits import warn_of_interruption
    from blumfeld.client.errors import ClientError, NodeConnectionError
    from blumfeld.protocol.errors import ProtocolError

    async def session() -> int:
        cluster = connect(options, timeout_s)
        try:
            return await work(cluster) or 0
        finally:
            await cluster.close()

    try:
        return asyncio.run(session())
    except (ClientError, NodeConnectionError, ProtocolError, ValueError) as error:
        cause, already, changes = str(error).partition("\nAlready ")  # from `naming_changes`
        print(f"Error while executing the command: {cause}", file=errors)
        if already:
            print(f"Already {changes}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        if not expects_signal:
            warn_of_interruption()
        return 130


def parse_tool_properties(parser: ArgumentParser, settings: Sequence[str], known: Sequence[str]) -> dict[str, str]:
    """Parse `--property NAME=VALUE` options, or exit with a usage error."""
    properties = dict(setting.partition("=")[::2] for setting in settings)
    for name in properties.keys() - set(known):
        parser.error(f"the property {name} is not supported; the supported properties are {', '.join(known)}")
    return properties


def is_true(value: str) -> bool:
    """Parse a Boolean property as Kafka's tools do."""
    return value.strip().lower() == "true"


def topic_pattern(text: str | None) -> re.Pattern[str]:
    """Compile a comma-separated list of topic patterns, which by default matches all topics. Raises ValueError.

    As in Kafka's tools, spaces and surrounding quotes are ignored.
    """
    try:
        return re.compile((text or ".*").strip().replace(" ", "").strip("\"'").replace(",", "|"))
    except re.error as error:
        raise ValueError(f"--topic {text} is not a valid regular expression: {error}") from error


def run_blumfeld(arguments: Sequence[str]) -> int:
    """Run the `blumfeld` command line in this process with the given arguments."""
    from blumfeld.cli.main import main

    main(arguments)
    return 0
