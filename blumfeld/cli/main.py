"""The `blumfeld` command, which imports the module of a subcommand only when that subcommand runs.

Every expected failure is reported as a short message on stderr, with exit code 1, or 2 for a usage error. Only bugs
produce a traceback.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from difflib import get_close_matches
from io import TextIOWrapper
from typing import cast

import click

import blumfeld
from blumfeld.cli.handing_on import HandingOnGroup

COMMANDS = {
    "up": ("blumfeld.cli.up", "Start a broker, or a cluster of them."),
    "run": ("blumfeld.cli.run", "Start a broker for as long as a command runs: blumfeld run -- pytest"),
    "format": ("blumfeld.cli.format", "Format log directories before the first start, for who wants to say more."),
    "recover": ("blumfeld.cli.recover", "Repair stopped nodes: rebuild a quorum, restore stray logs, separate a copy."),
    "health": ("blumfeld.cli.health", "Say whether the node that this environment describes serves."),
    "clone": ("blumfeld.cli.clone", "Start a broker with the topics of another cluster, and their last records."),
    "doctor": ("blumfeld.cli.doctor", "Check connectivity and replication, and show how to fix each problem."),
    "console": ("blumfeld.cli.console", "Serve web pages about a cluster."),
    "topics": ("blumfeld.cli.topics", "List, create, alter and delete topics."),
    "describe": ("blumfeld.cli.describe", "Show one topic: partitions, leaders, replicas, configs."),
    "produce": ("blumfeld.cli.produce", "Produce lines of standard input, or the values given."),
    "consume": ("blumfeld.cli.consume", "Print records of a topic."),
    "groups": ("blumfeld.cli.groups", "List groups, or show one with its lag."),
    "transactions": ("blumfeld.cli.transactions", "List transactions, show what one holds up, or end it."),
    "brokers": ("blumfeld.cli.brokers", "List brokers; show and change their configs while they run."),
    "reassign": ("blumfeld.cli.reassign", "Move or rebalance replicas, or change the replication factor."),
    "decommission": ("blumfeld.cli.decommission", "Move all replicas off a broker and unregister it."),
    "elect-leaders": ("blumfeld.cli.elect_leaders", "Elect preferred leaders, or force an unclean election."),
    "quorum": ("blumfeld.cli.quorum", "List the controllers that vote on metadata; add and remove one."),
    "features": ("blumfeld.cli.features", "List the features of a cluster; have those of another release."),
    "acls": ("blumfeld.cli.acls", "List who may do what; add and remove ACLs."),
    "users": ("blumfeld.cli.users", "List users with passwords; make one, change one, remove one."),
    "quotas": ("blumfeld.cli.quotas", "List quotas of users, client ids and addresses; set and remove some."),
    "fault": ("blumfeld.cli.fault", "Have clients of a cluster under test meet faults."),
    "snapshot": ("blumfeld.cli.snapshot", "Have a cluster under test remember what it has, and have it again."),
    "clock": ("blumfeld.cli.clock", "Hold the clock of a cluster under test, and set it forward."),
    "config": ("blumfeld.cli.config", "List the broker properties, or show what a start would use."),
    "dump-log": ("blumfeld.cli.dump_log", "Print what is in log files, and verify them."),
    "token": ("blumfeld.cli.token", "Print a bearer token for a cluster that runs with `up --oauth`."),
    "completion": ("blumfeld.cli.completion", "Print the script for shell completion (bash, zsh, fish)."),
}

OTHER_WORDS = {
    "list": "topics",
    "create": "topics create",
    "alter": "topics alter",
    "delete": "topics delete",
    "start": "up",
    "rebalance": "reassign",
    "unregister": "decommission",
}
"""Commonly guessed command names, and the command to suggest for each."""


class Commands(HandingOnGroup):
    """The top-level command group, which imports each subcommand on first use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        found = COMMANDS.get(cmd_name)
        if found is None:
            return None
        return cast("click.Command", importlib.import_module(found[0]).command)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in COMMANDS and not ctx.resilient_parsing:
            meant = OTHER_WORDS.get(args[0]) or next(iter(get_close_matches(args[0], COMMANDS, n=1)), None)
            hint = f"Did you mean {meant}?" if meant else "Use `blumfeld --help` to list the commands."
            ctx.fail(f"No such command {args[0]!r}. {hint}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in COMMANDS.items()])


@click.group(cls=Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(blumfeld.__version__, prog_name="blumfeld")
@click.option(
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    metavar="HOST:PORT[,…]",
    help="Bootstrap servers for the command. The same option after the command takes precedence.",
)
@click.option(
    "--command-config", metavar="FILE", help="Client properties file with TLS and SASL settings for the command."
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of text, if the command supports it.")
def cli(**for_the_command: object) -> None:
    """Blumfeld is a message broker and cluster that is compatible with Apache Kafka clients.

    Use `blumfeld COMMAND --help` for the options of a command.

    \b
    Examples:
      blumfeld up
      blumfeld produce orders hello
      blumfeld consume orders --from-start
    """


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the `blumfeld` command with `arguments`, which default to `sys.argv`."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # escape characters that the terminal cannot encode
    cli.main(args=None if arguments is None else list(arguments), prog_name="blumfeld")
