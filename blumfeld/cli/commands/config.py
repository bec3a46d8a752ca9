"""`blumfeld config`: list the broker properties, or show the effective configuration of `blumfeld up`.

With `--group`, it shows or changes a group's configs in a running cluster instead.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from difflib import get_close_matches

import click
from click.core import ParameterSource

from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.broker_options import complete_properties
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.env.printable import warn


@click.command("config")
@click.argument("names", nargs=-1, shell_complete=complete_properties)
@click.option("--list", "list_all", is_flag=True, help="List every property with its type, default and description.")
@broker_options.start_options
@click.option(
    "--group", help="Show the configs of this group in a running cluster, or change them with --set, --unset."
)
@click.option(
    "-b", "--bootstrap", "--bootstrap-server", metavar="HOST:PORT[,…]", help="Bootstrap servers, for --group."
)
@click.option("--command-config", metavar="FILE", help="Client properties file, for --group.")
@json_option
@click.option("--ready-file", hidden=True, expose_value=False, help="Accepted for compatibility with `up`; ignored.")
@click.option(
    "--restart", is_flag=True, hidden=True, expose_value=False, help="Accepted for compatibility with `up`; ignored."
)
def command(
    names: tuple[str, ...],
    list_all: bool,
    brokers: int | None,
    port: int | None,
    ports: tuple[int, ...],
    node_ids: tuple[int, ...],
    data: str | None,
    node: int | None,
    metrics_port: str | None,
    control_port: int | None,
    as_version: str | None,
    profile: str | None,
    config_file: str | None,
    settings: tuple[str, ...],
    unset: tuple[str, ...],
    no_config: bool,
    group: str | None,
    bootstrap: str | None,
    command_config: str | None,
    as_json: bool,
) -> None:
    """Show the configuration that `blumfeld up` would use with the same options, and the source of each value.

    With NAMES, show only those properties, with their descriptions. With --group, show or change the configs of a
    group in a running cluster instead.

    \b
    Examples:
      blumfeld config --profile test
      blumfeld config num.partitions
      blumfeld config --list
      blumfeld config --group workers --set share.auto.offset.reset=earliest
    """
    if group is not None:
        _configure_group(click.get_current_context())
        return
    if bootstrap is not None or command_config is not None:
        raise click.UsageError(
            "--bootstrap and --command-config require --group. For a running cluster's other configs, use "
            "`blumfeld brokers` or `blumfeld describe TOPIC`."
        )
    from blumfeld.config.document import describe_option
    from blumfeld.config.options import BROKER_OPTIONS, is_known
    from blumfeld.config.unsupported import config_warnings
    from blumfeld.config.values import format_value
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import resolve

    unknown = [name for name in names if not is_known(name)]
    if unknown:
        close_matches = get_close_matches(unknown[0], BROKER_OPTIONS, n=1)
        hint = (
            f"did you mean {close_matches[0]}?"
            if close_matches
            else "use `blumfeld config --list` to list all properties"
        )
        raise click.ClickException(f"Unknown property {', '.join(unknown)}: {hint}")
    if unlisted := [name for name in names if name not in BROKER_OPTIONS]:
        raise click.ClickException(
            f"{unlisted[0]} can be set, but this command shows only the properties in `blumfeld config --list`"
        )
    if list_all:
        for flag in _other_options(click.get_current_context(), ("names", "list_all", "as_json")):
            warn(f"{flag} has no effect with --list, which shows the built-in defaults.")
        show(
            [
                (option.name, option.type.name.lower(), format_value(option, option.default) or "", option.text)
                for name, option in sorted(BROKER_OPTIONS.items())
                if not names or name in names
            ],
            ("name", "type", "default", "meaning"),
            headings={"meaning": "description"},
            as_json=as_json,
        )
        return
    settings = broker_options.with_options(settings, metrics_port, control_port, as_version)
    config_file = broker_options.check_removals(config_file, settings, unset, no_config=no_config)
    request = StartOptions(brokers, port, data, profile, config_file, settings, unset=unset)
    with report_startup_errors():
        config = resolve(request.with_brokers(node_ids, ports), os.environ, node_id=node, dry=True).config
    for warning in (*config.warnings, *config_warnings(config)):
        warn(warning)
    if names and not as_json:
        for name in names:
            click.echo(describe_option(BROKER_OPTIONS[name]))
            click.echo(f"  Effective value: {config.text(name) or 'none'} ({config.origin(name)})")
        return
    chosen = names or tuple(sorted(name for name in config if config.is_given(name)))
    show(
        [(name, config.text(name) or "", config.origin(name)) for name in chosen],
        ("name", "value", "source"),
        as_json=as_json,
    )


def _other_options(context: click.Context, names: Collection[str | None]) -> list[str]:
    """Return the options on the command line whose parameter names are not in `names`."""
    return [
        option.opts[0]
        for option in context.command.params
        if option.name not in names and context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
    ]


def _configure_group(context: click.Context) -> None:
    """Pass the options to the client command for group configs, which also reads the client's variables."""
    from blumfeld.cli.admin.group_configs import command as group_command

    given = context.params
    if others := _other_options(context, [parameter.name for parameter in group_command.params]):
        raise click.UsageError(f"{others[0]} cannot be combined with --group.")
    broker_options.check_removals(None, given["settings"], given["unset"], no_config=False)
    arguments = [f"--set={text}" for text in given["settings"]] + [f"--unset={name}" for name in given["unset"]]
    for name in ("group", "bootstrap", "command_config"):
        arguments += [] if given[name] is None else [f"--{name.replace('_', '-')}={given[name]}"]
    arguments += [*(["--json"] if given["as_json"] else []), "--", *given["names"]]
    with group_command.make_context("config", arguments, parent=context.parent) as inner:
        group_command.invoke(inner)
