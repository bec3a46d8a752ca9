"""The supervisor of `blumfeld up`, which runs one process per node."""

from __future__ import annotations

import os
from contextlib import ExitStack
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers.up_options import make_temp_dir

if TYPE_CHECKING:
    from blumfeld.launch.running.recorder import Recorder
    from blumfeld.launch.services import Services
    from blumfeld.launch.settings.resolution import Resolved
    from blumfeld.node.ready_file import Ready


def run_cluster(
    resolved: Resolved,
    services: Services,
    ready_file: str | None,
    stop_with_stdin: bool,
    recorder: Recorder | None,
    *,
    restart: bool,
) -> int:
    """Run one process per node until a shutdown is requested, and return the exit code."""
    import asyncio
    import logging
    import shutil
    from dataclasses import replace

    from blumfeld.cli.common.progress import ProgressBar
    from blumfeld.cli.servers.background import command_for_children
    from blumfeld.launch.log_handler import ServerLogHandler
    from blumfeld.launch.node_process import interpreter
    from blumfeld.launch.processes.broker import StartFailed
    from blumfeld.launch.processes.supervisor import Supervisor
    from blumfeld.launch.services import IN_MEMORY, describe_bootstrap, print_banner
    from blumfeld.node.plan import PLAN_FILE

    interpreter.resume()
    logging.basicConfig(format="%(message)s", handlers=[ServerLogHandler()])
    plan, data = resolved.plan, resolved.cluster_directory
    if resolved.saved is not None:
        resolved.saved.save()  # the nodes read these files
    with ExitStack() as cleanup:
        temp_dir = make_temp_dir()
        cleanup.callback(shutil.rmtree, temp_dir, ignore_errors=True)
        if recorder is not None:
            recorder.add_temp_directory(temp_dir)
        plan_file = os.path.join(data or temp_dir, PLAN_FILE)
        if data is None:
            plan.save(plan_file)
        restart_command = command_for_children(recorder.record if recorder else None, data, plan.nodes[0].port)
        has_issuer = services.security is not None and "OAUTHBEARER" in services.security.mechanisms
        supervisor = Supervisor(
            plan,
            plan_file,
            temp_dir,
            restart=restart,
            restart_command=None if restart else restart_command,
            is_inspected=services.is_inspected,
            recorder=recorder,
            has_services=has_issuer or services.registry is not None or services.console is not None,
        )
        if stop_with_stdin:
            supervisor.stop_with_stdin()
        try:
            with ProgressBar("starting", len(plan.nodes), "brokers") as bar:
                started = supervisor.start(bar.advance)
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        if started is None:
            return 0
        ready, control_port = started, None

        def update_ready_file(restarted: Ready) -> None:
            nonlocal ready
            ready = ready.with_restarted(restarted)
            if ready_file is not None:
                ready.write(ready_file)

        supervisor.on_restarted = update_ready_file
        try:
            if ready.control:
                from blumfeld.launch.cluster_control.port import ClusterPort

                control_port = ClusterPort(supervisor.brokers, ready.control.values(), rejoins=supervisor.rejoins)
                supervisor.attach_restarted = control_port.attach_restarted
                ready = replace(ready, cluster_control=control_port.url)
            ready = asyncio.run(services.start(ready, supervisor.is_stopping, supervisor.ready_files))
            head = [f"blumfeld  {len(ready.brokers)} brokers ready", f"  {describe_bootstrap(ready)}"]
            print_banner([*head, f"  data  {data or IN_MEMORY}"], ready, resolved.saved, services.notes)
            if ready_file is not None:
                ready.write(ready_file)
            supervisor.watch()
        finally:
            if control_port is not None:
                control_port.shut_down()
            if ready_file is not None:
                ready.remove_if_unchanged(ready_file)
            code = supervisor.stop()
        return code
