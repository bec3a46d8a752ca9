"""The supervisor of `blumfeld up`, which runs one process per node."""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
from contextlib import ExitStack
from dataclasses import replace

import click

from blumfeld.cli.common.progress import ProgressBar
from blumfeld.cli.servers.background import command_for_children
from blumfeld.cli.servers.up_options import UpOptions
from blumfeld.launch.log_handler import ServerLogHandler
from blumfeld.launch.node_process import interpreter
from blumfeld.launch.processes.broker import StartFailed
from blumfeld.launch.processes.supervisor import Supervisor
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.services import IN_MEMORY, Services, describe_bootstrap, print_banner
from blumfeld.launch.settings.resolution import Resolved
from blumfeld.node.plan import PLAN_FILE
from blumfeld.node.ready_file import Ready


def run_cluster(options: UpOptions, resolved: Resolved, services: Services, recorder: Recorder | None) -> int:
    """Run one process per node until a shutdown is requested, and return the exit code."""
    interpreter.resume()
    logging.basicConfig(format="%(message)s", handlers=[ServerLogHandler()])
    plan, data = resolved.plan, resolved.cluster_directory
    if resolved.saved is not None:
        resolved.saved.save()  # the nodes read these files
    with ExitStack() as cleanup:
        temp_dir = options.make_temp_dir()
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
            restart=options.restart,
            restart_command=None if options.restart else restart_command,
            is_inspected=services.is_inspected,
            recorder=recorder,
            has_services=has_issuer or services.registry is not None or services.console is not None,
        )
        if options.stop_with_stdin:
            supervisor.stop_with_stdin()
        try:
            with ProgressBar("starting", len(plan.nodes), "brokers") as bar:
                started = supervisor.start(bar.advance)
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        if started is None:
            return 0
        return _supervise(supervisor, started, resolved, services, options.ready_file)


def _supervise(
    supervisor: Supervisor, ready: Ready, resolved: Resolved, services: Services, ready_file: str | None
) -> int:
    """Start the services, report readiness, and watch the started nodes until they stop. Return the exit code."""
    control_port = None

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
        head.append(f"  data  {resolved.cluster_directory or IN_MEMORY}")
        print_banner(head, ready, resolved.saved, services.notes)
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
