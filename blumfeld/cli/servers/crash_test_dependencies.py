"""The options of `blumfeld crash-test` that name a database or an API."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import click

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.baseline import Service
from blumfeld.checks.crash.dependencies.passwords import Passwords
from blumfeld.checks.crash.dependencies.servers import Dependencies
from blumfeld.env.printable import warn
from blumfeld.launch.processes.proxy_bypass import loopback_bypass


@contextmanager
def with_dependencies(
    service: Service,
    *,
    postgres: Sequence[str],
    http: Sequence[str],
    http_response: str | None,
    dependency: Sequence[str],
    allow_remote: bool,
    ignore_table: Sequence[str],
) -> Iterator[Service]:
    """Yield the service with the dependencies that the options name, and remove them afterwards."""
    if http_response is not None and not http:
        raise click.UsageError("--http-response needs --http.")
    if ignore_table and not postgres:
        raise click.UsageError("--ignore-table needs --postgres. With --probe, leave the table out of its output.")
    if allow_remote and not (postgres or dependency):
        raise click.UsageError("--allow-remote needs --postgres or --dependency.")
    words = [*service.command, service.probe or "", service.reset or ""]
    passwords = Passwords({**os.environ, **{f"word {number}": word for number, word in enumerate(words)}})
    response = b"{}" if http_response is None else os.fsencode(http_response)
    dependencies = Dependencies(os.environ, loopback_bypass(os.environ), allows_remote=allow_remote)
    try:
        _add_each("--postgres", postgres, partial(dependencies.add_postgres, ignored_tables=ignore_table))
        _add_each("--dependency", dependency, dependencies.add_server)
        _add_each("--http", http, partial(dependencies.add_http, response=response))
        yield replace(service, dependencies=dependencies, redact=passwords.hide)
    finally:
        try:
            dependencies.close()
        except NotChecked as error:  # a copy that is left behind does not change the verdict
            warn(f"{passwords.hide(str(error))}.")


def _add_each(option: str, values: Sequence[str], add: Callable[[str], None]) -> None:
    for value in dict.fromkeys(values):
        try:
            add(value)
        except ValueError as error:
            raise click.BadParameter(str(error), param_hint=option) from None
