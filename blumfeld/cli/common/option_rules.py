"""Refuse the repeated and empty values that a command would ignore or misread.

`ForwardingGroup` checks the arguments of every command before the command parses them. The rules are strict unless a
table below lists the parameter, so a new option is safe by default:

- An option that takes one value is refused if it is repeated with another value.
- An empty option or argument is refused, because an unset shell variable produces one.
- Two flags that choose different actions, such as `--preferred --unclean`, are refused.

A table should list a parameter unless accepting it could drop a file, a setting or a selection, write data wrongly or
elsewhere, delete, grant, move offsets or switch a check off. The tables map the name of a command or subcommand, or `*`
for all commands, to option names and upper-case argument names.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from typing import Final

import click

from blumfeld.env.printable import warn

_START_SETTINGS: Final = "--brokers --console --registry --ready-file"
_PLAIN_SETTINGS: Final = {
    "*": (
        "--bootstrap --port --ports --node-ids --metrics-port --control-port --profile --default-profile"
        " --sasl --timeout --throttle --partitions --replication-factor"
    ),
    "up": _START_SETTINGS,
    "run": f"{_START_SETTINGS} --chaos --chaos-log --audit-json",
    "clone": f"{_START_SETTINGS} --records",
    "config": _START_SETTINGS,
    "format": "--brokers",
    "console": "--registry --registry-credentials",
    "registry": "--url-file",
    "produce": "--partitioner --delimiter --encoding --on-error --codec --acks",
    "consume": "--count --tail --format --null --delimiter --registry",
    "schemas": "--type --set",
    "token": "--expires",
    "crash-test": "--registry",
    "fault": "--delay --drop --close --times --after --probability --seed",
    "dump-log": "--values",
}
"""The options that select nothing and name no input file. Neither rule applies to them."""

_LAST_VALUE_WINS: Final = {
    "*": "--as-version --password",
    "clone": "--save",
    "format": "--release-version --cluster-id",
    "console": "--host",
    "registry": "--host",
    "config": "--data --node",
    "produce": "--registry --key-separator",
    "consume": "--offset --timestamp --until",
    "schemas list": "--registry",
    "schemas show": "--registry --version --id",
    "schemas check": "--registry",
    "fault": "--error",
}
"""The settings that can be repeated with a warning, as when a wrapper script gives a default before its arguments."""

_WARN_IF_EMPTY: Final = {
    "*": "--unset --delete-config",
    "run": "--chaos-faults --chaos-replay --chaos-exempt --audit-ignore",
    "clone": "SOURCE",
    "console": "SERVERS",
    "config": "--data",
    "consume": "--where",
    "doctor": "SERVERS",
    "fault add": "API",
    "format": "--release-version",
    "registry": "--allow-host",
    "produce": "--registry",
    "crash-test": "--reset",
}
"""The options for which an empty value means "none" or "the default"."""

_MAY_BE_EMPTY: Final = {
    "*": "--registry-ca --registry-cert WORDS",
    "produce": "VALUES --key",
    "groups": "GROUP",  # a valid group ID; the command refuses it unless that group exists
    "quotas": "--client-id",
    "token": "--scope",
}
"""The parameters for which an empty value is data, or has no effect."""


def check_arguments(context: click.Context, arguments: Sequence[str], forwarded: Sequence[str] = ()) -> None:
    """Check the arguments of the command of `context`, which override the `forwarded` ones. Raises UsageError."""
    inherited = _given_values(context, forwarded) if forwarded else {}
    for parameter, values in _given_values(context, arguments).items():
        _check_values(context, parameter, values)
        earlier = inherited.get(parameter, [])
        warns = earlier or parameter.name == "bootstrap" or _is_listed(_LAST_VALUE_WINS, context, parameter)
        if warns and len({*earlier, *values}) > 1:
            warn(f"{parameter_name(parameter)} was given more than once. The last one is used.")


def _check_values(context: click.Context, parameter: click.Parameter, values: Sequence[str]) -> None:
    name = parameter_name(parameter)
    if parameter.secondary_opts:
        opposite = parameter.secondary_opts[0]
        if len(set(values)) > 1 and not opposite.startswith("--no-"):
            context.fail(f"{name} cannot be combined with {opposite}.")
        return
    if isinstance(parameter.type, click.types.FloatParamType) and any("nan" in each.lower() for each in values):
        context.fail(f"{name} needs a number.")  # NaN passes every range check
    if _is_listed(_PLAIN_SETTINGS, context, parameter):
        return
    if "" in map(str.strip, values) and _is_listed(_WARN_IF_EMPTY, context, parameter):
        warn(f"{name} is empty. If it comes from a shell variable, check that it is set.")
        values = [*filter(str.strip, values), values[-1]]  # a later value drops nothing by replacing an empty one
    elif "" in values and not _is_listed(_MAY_BE_EMPTY, context, parameter):
        context.fail(f"{name} is empty. Give it a value. If it comes from a shell variable, check that it is set.")
    takes_one = not parameter.multiple and parameter.nargs == 1
    if takes_one and len(set(values)) > 1 and not _is_listed(_LAST_VALUE_WINS, context, parameter):
        context.fail(f"{name} was given more than once, but takes only one value. Give it once.")


def _given_values(context: click.Context, arguments: Sequence[str]) -> dict[click.Parameter, list[str]]:
    """Return all the values that `arguments` give to each parameter, without converting them or running callbacks.

    The result is empty for a request for help, and for a syntax error, which the command's own parser reports.
    """
    parameters = context.command.get_params(context)
    collectors = [copy.copy(parameter) for parameter in parameters]
    for collector in collectors:
        collector.multiple = isinstance(collector, click.Option)
    parser = click.Command(None, params=collectors, add_help_option=False).make_parser(context)
    try:
        parsed, _, _ = parser.parse_args(list(arguments))
    except click.UsageError:
        return {}
    given = {}
    for parameter in parameters:
        found = parsed.get(parameter.name or "")
        if found and "--help" in parameter.opts:
            return {}
        values = found if isinstance(found, list | tuple) else [found]
        given[parameter] = [str(value) for value in values if isinstance(value, str | bool)]
    return given


def parameter_name(parameter: click.Parameter) -> str:
    """Return the first long name of an option, or the upper-case name of an argument."""
    return next((name for name in parameter.opts if name.startswith("--")), parameter.opts[0].upper())


def _is_listed(table: Mapping[str, str], context: click.Context, parameter: click.Parameter) -> bool:
    path = [context.command.name or ""]
    while context.parent is not None and context.parent.parent is not None:
        context = context.parent
        path.insert(0, context.command.name or "")
    return any(parameter_name(parameter) in table.get(key, "").split() for key in ("*", path[0], " ".join(path)))
