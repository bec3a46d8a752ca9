"""The steps of `blumfeld up` that serve `--detach`, a later `blumfeld down`, and a node that rejoins its supervisor."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers.repeatable_start import describe_repetition
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.config.kafka_config import PLAN, Layer
from blumfeld.env.printable import quote, warn
from blumfeld.launch.processes.registry_environment import URL_PROPERTY
from blumfeld.launch.processes.routine_events import is_routine
from blumfeld.launch.running.records import IS_SUPPORTED
from blumfeld.launch.running.start_command import format_assignments, format_command

if TYPE_CHECKING:
    from blumfeld.cli.servers.up_options import UpOptions
    from blumfeld.launch.running.recorder import Recorder
    from blumfeld.launch.running.records import Record
    from blumfeld.launch.services import Services
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import Resolved
    from blumfeld.node.ready_file import Ready


def run_detached(arguments: Sequence[str], ready_file: str | None) -> int:
    """Run `blumfeld up ARGUMENTS` in the background, and return the exit code once it is ready or has failed."""
    if not IS_SUPPORTED:
        raise click.ClickException("--detach is not supported on Windows. Run `blumfeld up` in a second terminal.")
    from blumfeld.launch.running.detach import start_detached

    with report_startup_errors():
        return start_detached(arguments, ready_file, click.echo)


def with_start(record: Record, request: StartOptions, resolved: Resolved, options: UpOptions) -> Record:
    """Return `record` with what repeats this start. `options` include the registry that a seed needs."""
    start = describe_repetition(request, resolved, options, os.environ)
    is_complete = not start.unrecorded and not start.unrecorded_for_services
    command = format_command(start) if is_complete and record.data is None else None
    return record._replace(start=start, start_command=command, has_served=False)


def command_for_children(record: Record | None, data: str | None, port: int) -> str | None:
    """Return the command that, followed by `--node ID`, starts a supervisor's child again, if there is one."""
    if data is None:
        return None if record is None else f"blumfeld up -d --port {port}"
    command = f"blumfeld up --data {quote(os.path.realpath(data))}"
    if record is None or record.start is None:
        return command
    if record.start.unrecorded or record.start.directory:
        return None  # `status` gives the longer advice
    return " ".join([*format_assignments(record.start), command])


def take_over(own: Record) -> list[Record]:
    """Remove what ended processes have left, and warn if `own` takes the port of another cluster's node.

    Return the records that `own` replaces. They stay until it serves, because its start may still fail.
    """
    from blumfeld.launch.running import cleanup, reuse
    from blumfeld.launch.running.clusters import known_clusters

    cleanup.remove_leftovers()
    clusters = known_clusters()
    for displaced in reuse.find_displaced(own, clusters):
        from blumfeld.launch.running.guidance import warn_of_taken_port

        if warning := warn_of_taken_port(*displaced):
            warn(warning)
    return reuse.find_replaced(own, clusters)


@contextmanager
def recording_failure(recorder: Recorder) -> Iterator[None]:
    """Record an exception of the block as the cause of this process's end."""
    try:
        yield
    except Exception as error:
        recorder.note_own_end(str(error).partition("\n")[0] or type(error).__name__)
        raise


def keep_recorded(
    recorder: Recorder, replaced: Sequence[Record], resolved: Resolved, services: Services
) -> tuple[Resolved, Services]:
    """Add the steps that complete the record of this process, and that remove the `replaced` records.

    A node that replaces a supervisor's child also takes over that child's links to the registry and the console.
    """
    from blumfeld.launch.running.cleanup import forget

    config, console_file = resolved.config, None
    if supervisor := next((peer for peer in recorder.peers() if peer.is_supervisor), None):
        console_file = next((node.console_file for node in supervisor.nodes if node.id == resolved.node_id), None)
        if supervisor.registry_url and not config.is_given(URL_PROPERTY):
            config = config.with_layer(Layer("--registry", {URL_PROPERTY: supervisor.registry_url}))
    if services.registry is not None:
        recorder.update(registry_url=config.optional_str(URL_PROPERTY))
    if services.console is not None:
        recorder.update(console_url=services.console.url)
    if services.security is not None:
        recorder.update(security_directory=services.security.directory)
    for server in filter(None, (services.registry, services.console)):
        recorder.add_temp_directory(server.temp_dir)
    if services.security is not None and services.security.is_temporary:
        recorder.add_temp_directory(services.security.directory)

    def on_serving(ready: Ready) -> Ready:
        recorder.add_bound_ports(ready)
        recorder.update(has_served=True)
        forget(replaced)
        _quieten_cluster_stop(recorder)
        if console_file is not None:
            with suppress(OSError):  # the supervisor has exited
                ready.write(console_file)
        return ready if services.is_inspected else replace(ready, inspection={})

    is_inspected = services.is_inspected or console_file is not None
    extended = services._replace(on_serving=on_serving, on_fault=recorder.note_own_end, is_inspected=is_inspected)
    return resolved._replace(config=config), extended


def _quieten_cluster_stop(recorder: Recorder) -> None:
    """Omit the routine log lines while `down` stops the whole cluster, as a supervisor does for its children."""

    def is_shown(handler: logging.Handler, entry: logging.LogRecord) -> bool:
        return not (recorder.is_cluster_stopping and is_routine(handler.format(entry), is_stopping=True))

    for handler in logging.getLogger().handlers:
        handler.addFilter(partial(is_shown, handler))


def go_to_background(log: str, recorder: Recorder, resolved: Resolved, services: Services) -> tuple[Resolved, Services]:
    """Release the caller's terminal and pipes, and add the report of a missing quorum to the start."""
    from blumfeld.launch.node_process.main import PRELOAD_VARIABLE, REGISTRATION_TIMEOUT
    from blumfeld.launch.running.detach import leave_terminal, report_missing_quorum

    recorder.update(log=log)
    if recorder.error is not None:
        warn(
            f"`blumfeld down` will not find this process, because it cannot be recorded: {recorder.error}. "
            f"Stop it with `kill {recorder.record.process.pid}`."
        )
    leave_terminal(log)
    os.environ[PRELOAD_VARIABLE] = "1"
    config = resolved.config
    if len(resolved.plan.nodes) > 1 and not config.is_given(REGISTRATION_TIMEOUT):
        config = config.with_layer(Layer(PLAN, {REGISTRATION_TIMEOUT: str(2**31 - 1)}))  # the others may start later
    return resolved._replace(config=config), services._replace(watch_start=report_missing_quorum)
