"""Forwarding of options given before a subcommand, as in `blumfeld -b HOST topics delete NAME`.

Forwarded options are inserted before the subcommand's own arguments, so the option nearer to the subcommand wins. An
option that the subcommand does not accept is reported, never silently dropped.
"""

from __future__ import annotations

from typing import Any

import click
from click.core import ParameterSource


class HandingOnGroup(click.Group):
    """A command group that forwards its own options to its subcommands.

    `otherwise` is the hint shown for an unknown subcommand, which the user may have meant as a resource name.
    """

    def __init__(self, *args: Any, otherwise: str = "", **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self._otherwise = otherwise

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            meant = _command_called(error.option_name.lstrip("-"), ctx)
            if meant is None:
                raise
            ctx.fail(f"No such option {error.option_name!r}. Use the command `{meant}`.")

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            arguments = [] if error.ctx is None else error.ctx.command.params
            name = error.option_name.lstrip("-")
            if error.ctx is None or not any(isinstance(a, click.Argument) and a.name == name for a in arguments):
                raise
            error.ctx.fail(f"No such option {error.option_name!r}. Give the {name} as a positional argument.")

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self._otherwise and args[0] not in self.commands and not ctx.resilient_parsing:
            ctx.fail(
                f"`{self.name}` has no subcommand {args[0]!r}. Choose from {', '.join(self.commands)}, or "
                f"{self._otherwise}."
            )
        name, found, rest = super().resolve_command(ctx, args)
        return name, found, rest if found is None else [*_handed_on(ctx, found), *rest]


def _command_called(word: str, context: click.Context | None) -> str | None:
    """Return the full command named `word` in this group or a parent. Kafka's tools spell commands like `--create`."""
    while context is not None:
        if isinstance(context.command, click.Group) and word in context.command.list_commands(context):
            return f"{context.command_path} {word}"
        context = context.parent
    return None


def _handed_on(context: click.Context, to: click.Command) -> list[str]:
    """Return the options given to the group as command-line arguments for the subcommand `to`."""
    words = []
    for option in context.command.params:
        if not isinstance(option, click.Option) or option.name not in context.params:
            continue
        if context.get_parameter_source(option.name) is not ParameterSource.COMMANDLINE:
            continue
        same = next((parameter for parameter in to.params if parameter.name == option.name), None)
        if same is not None:
            words.append(_long(same) if option.is_flag else f"{_long(same)}={context.params[option.name]}")
        elif not context.resilient_parsing:
            _say_unused(context, option, to)
    return words


def _say_unused(context: click.Context, option: click.Option, to: click.Command) -> None:
    """Report an option that the subcommand does not accept.

    A flag affects only the output format, so it causes a warning. Any other option causes a usage error.
    """
    what = f"{_long(option)} does not apply to `{to.name}`"
    if not option.is_flag:
        context.fail(what)
    click.echo(f"Warning: {what}", err=True)


def _long(option: click.Parameter) -> str:
    return next(spelling for spelling in option.opts if spelling.startswith("--"))
