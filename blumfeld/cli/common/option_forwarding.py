"""Forwarding of options given before a subcommand, as in `blumfeld -b HOST topics delete NAME`.

Forwarded options are inserted before the subcommand's own arguments, so if an option is given in both places, the value
after the subcommand wins. An option that the subcommand does not accept is reported, never silently dropped.
"""

from __future__ import annotations

import re
from itertools import takewhile
from typing import Any

import click
from click.core import ParameterSource

from blumfeld.cli.common.option_rules import check_arguments, parameter_name
from blumfeld.env.printable import warn

_KCAT_HINTS = {
    ("consume", "-o"): "Start with --from-start, --offset, --timestamp or --tail, and end with --until or --ranges.",
    ("consume", "-e"): "A start position such as --from-start exits at the end. With --group, use --no-follow.",
    ("consume", "-K"): "Use --format, such as '{key}:{value}'.",
    ("consume", "-c"): "Use --count.",
    ("consume", "-J"): "Use --json.",
    ("consume", "-G"): "Use --group.",
    ("consume", "-t"): "Give the topic as a positional argument.",
    ("produce", "-K"): "Use --key-separator.",
    ("produce", "-t"): "Give the topic as a positional argument.",
}
"""The replacement for each of kcat's common options, by command and option."""
_ADDRESS_GUESSES = {"--brokers": "--bootstrap HOST:PORT", "--port": "-b 127.0.0.1:PORT"}
"""The options with which users try to select a cluster, and the replacement for each."""
_NEVER_SUGGESTED = ("--kill", "--all")
"""The options that do harm if a user accepts a wrong suggestion."""
_ARGUMENTS = "blumfeld.arguments"
_HYPHEN_HINT = "If a name or value starts with a hyphen, put it last, after `--`."


class ForwardingGroup(click.Group):
    """A command group that forwards its own options to its subcommands.

    `unknown_command_hint` is added to the error for an unknown subcommand. The user may have typed the name of a
    resource, such as a topic, in place of the subcommand.
    """

    def __init__(self, *args: Any, unknown_command_hint: str = "", **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self._unknown_command_hint = unknown_command_hint

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta.setdefault(_ARGUMENTS, list(args))
        if ctx.parent is None and not ctx.resilient_parsing:
            check_arguments(ctx, args)
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            _correct_suggestions(error)
            suggestion = _find_command(error.option_name.lstrip("-"), ctx)
            if suggestion is None:
                raise
            ctx.fail(f"No such option {error.option_name!r}. Use the command `{suggestion}`.")

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            _correct_suggestions(error)
            if error.ctx is not None and (hint := _KCAT_HINTS.get((error.ctx.command.name or "", error.option_name))):
                error.ctx.fail(f"No such option {error.option_name!r}. {hint} {_HYPHEN_HINT}")
            arguments = [] if error.ctx is None else error.ctx.command.params
            name = error.option_name.lstrip("-")
            positional = [argument.name for argument in arguments if isinstance(argument, click.Argument)]
            if error.ctx is not None and name in positional:
                error.ctx.fail(f"No such option {error.option_name!r}. Give the {name} as a positional argument.")
            if error.ctx is not None and positional and not error.option_name.startswith("--"):
                error.ctx.fail(f"No such option {error.option_name!r}. {_HYPHEN_HINT}")
            raise
        except click.ClickException as error:  # `-payments` is parsed as `-p ayments`, and `-billing` as `-b illing`
            _restore_reason(error)
            pattern = r"-[A-Za-z][A-Za-z_.-].*" if isinstance(error, click.BadParameter) else r"-b[A-Za-z_.-][^:]*"
            words = takewhile("--".__ne__, ctx.meta.pop(_ARGUMENTS, ()))
            if word := next((word for word in words if re.fullmatch(pattern, word)), None):
                text = f"{error.format_message()}\n`{word}` was read as `{word[:2]} {word[2:]}`. {_HYPHEN_HINT}"
                if isinstance(error, click.UsageError):
                    raise click.UsageError(text, error.ctx) from error
                raise click.ClickException(text) from error
            raise

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self._unknown_command_hint and args[0] not in self.commands and not ctx.resilient_parsing:
            ctx.fail(
                f"`{self.name}` has no subcommand {args[0]!r}. Choose from {', '.join(self.commands)}, or "
                f"{self._unknown_command_hint}."
            )
        name, subcommand, rest = super().resolve_command(ctx, args)
        if subcommand is None:
            return name, None, rest
        forwarded = _forwarded_arguments(ctx, subcommand)
        if not ctx.resilient_parsing:
            check_arguments(click.Context(subcommand, ctx, name, **subcommand.context_settings), rest, forwarded)
        return name, subcommand, [*forwarded, *rest]


def _correct_suggestions(error: click.NoSuchOption) -> None:
    """Remove harmful and unlikely suggestions from `error`. Raises UsageError if it should have been --bootstrap."""
    if error.possibilities:
        from difflib import get_close_matches

        typed = error.option_name.lstrip("-")  # click counts the hyphens, which makes all short names seem similar
        harmless = (name for name in error.possibilities if name not in _NEVER_SUGGESTED)
        likely = [name for name in harmless if typed in name or get_close_matches(typed, [name.lstrip("-")])]
        error.possibilities = likely  # type: ignore[misc]  # Final only in newer versions
    if error.ctx is None or error.ctx.parent is None or error.option_name not in _ADDRESS_GUESSES:
        return
    if any(parameter.name == "bootstrap" for parameter in error.ctx.command.params):
        replacement = _ADDRESS_GUESSES[error.option_name]
        error.ctx.fail(f"No such option {error.option_name!r}. To select a cluster, use {replacement}.")


def _find_command(word: str, context: click.Context | None) -> str | None:
    """Return the full path of the command named `word` in this group or a parent group, or None.

    Apache Kafka's tools spell commands as options, such as `--create`. If a user passes such an option to `blumfeld`,
    the error message suggests the returned command.
    """
    while context is not None:
        if isinstance(context.command, click.Group) and word in context.command.list_commands(context):
            return f"{context.command_path} {word}"
        context = context.parent
    return None


def _forwarded_arguments(context: click.Context, subcommand: click.Command) -> list[str]:
    """Return the options given to a command group as command-line arguments for its subcommand."""
    arguments = []
    for option in context.command.params:
        if not isinstance(option, click.Option) or option.name not in context.params:
            continue
        if context.get_parameter_source(option.name) is not ParameterSource.COMMANDLINE:
            continue
        matching = next((parameter for parameter in subcommand.params if parameter.name == option.name), None)
        if matching is not None:
            name = parameter_name(matching)
            arguments.append(name if option.is_flag else f"{name}={context.params[option.name]}")
        elif not context.resilient_parsing:
            _report_unused(context, option, subcommand)
    return arguments


def _report_unused(context: click.Context, option: click.Option, subcommand: click.Command) -> None:
    """Report an option that the subcommand does not accept.

    A boolean flag causes only a warning, because such flags affect only the output format. An option that takes a value
    causes a usage error.
    """
    message = f"{parameter_name(option)} does not apply to `{subcommand.name}`"
    if not option.is_flag:
        context.fail(message)
    warn(message)


def _restore_reason(error: click.ClickException) -> None:
    """Show the ValueError of a function that is an option's type. Click 8.1 and older show only the rejected value."""
    parameter = error.param if isinstance(error, click.BadParameter) else None
    cause = None if error.__suppress_context__ else error.__context__  # `raise ... from` has its own message
    if parameter and isinstance(parameter.type, click.types.FuncParamType) and isinstance(cause, ValueError):
        error.message = str(cause) or error.message  # type: ignore[misc]  # Final only in newer versions
