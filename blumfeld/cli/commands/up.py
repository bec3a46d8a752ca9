"""`blumfeld up`: run one broker in this process, or a cluster with one process per broker."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.cli.servers.up_cluster import run_cluster
from blumfeld.cli.servers.up_options import is_recorded
from blumfeld.cli.servers.up_plan import check_no_unfinished_repair, check_options_apply, warn
from blumfeld.cli.servers.up_security import create_security, register_ports
from blumfeld.cli.servers.up_services import create_console, create_registry
from blumfeld.cli.servers.up_start import advise_restarts, new_data_notes

if TYPE_CHECKING:
    pass

_ARGUMENTS = "up_arguments"


def _remove_stale_ready_file(context: click.Context, parameter: click.Parameter, path: str | None) -> str | None:
    """Remove the ready file of an earlier run, so that it cannot falsely signal readiness.

    The file of a running cluster stays, because this start may be refused.
    """
    if path is not None and not context.resilient_parsing:
        from blumfeld.node.ready_file import Ready

        if os.path.isfile(path):  # a test broker has none, and need not import more
            from blumfeld.cli.servers.earlier_ready_file import of_running_cluster

            if of_running_cluster(path) is not None:
                return path
        try:
            Ready.remove_stale(path)
        except OSError as error:
            raise click.BadParameter(f"{path}: {error.strerror}") from error
    return path


class _UpCommand(click.Command):
    """The click command for `blumfeld up`. It rejects positional arguments and suggests `--config`."""

    allow_extra_args = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_ARGUMENTS] = list(args)
        extra_arguments = super().parse_args(ctx, args)
        if extra_arguments and not ctx.resilient_parsing:
            ctx.fail(f"Unexpected argument: {' '.join(extra_arguments)}. To use a properties file, give --config FILE.")
        return extra_arguments


@click.command("up", cls=_UpCommand)
@broker_options.start_options
@click.option(
    "--detach",
    "-d",
    is_flag=True,
    help="Return once the cluster is ready, and leave it running in the background until `blumfeld down`.",
)
@click.option(
    "--ready-file",
    type=click.Path(dir_okay=False),
    is_eager=True,
    callback=_remove_stale_ready_file,
    help="Write connection details to FILE once the broker is ready, and remove FILE on shutdown.",
)
@click.option(
    "--user",
    "users",
    multiple=True,
    metavar="NAME[:PASSWORD]",
    help=(
        "Enable SASL authentication and create this user; repeatable. Pass @FILE to read the users from FILE, "
        "one per line."
    ),
)
@click.option(
    "--sasl",
    type=click.Choice(["scram-sha-512", "scram-sha-256", "plain"], case_sensitive=False),
    help="SASL mechanism for the users that --user creates.  [default: scram-sha-512]",
)
@click.option("--tls", is_flag=True, help="Enable TLS with a generated certificate authority and certificate.")
@click.option(
    "--oauth",
    is_flag=True,
    help=(
        "Require clients to authenticate with OAuth bearer tokens. Get a token from the built-in token issuer "
        "or by running `blumfeld token`."
    ),
)
@click.option(
    "--acl",
    "acls",
    multiple=True,
    metavar="RULE",
    help=(
        "Add an ACL; repeatable. RULE consists of the arguments of `blumfeld acls add`, such as 'alice "
        "--producer --topic orders'. Without ACLs, every operation is allowed."
    ),
)
@click.option(
    "--seed",
    "seed_file",
    type=click.Path(exists=True, dir_okay=False),
    help="Initialize a new cluster with the topics, records, schemas, users and ACLs in this YAML, JSON or TOML file.",
)
@click.option(
    "--console",
    "console_at",
    is_flag=False,
    flag_value="",
    metavar="[[HOST:]PORT]",
    help="Also serve the web console, by default on port 9080, or on a free port if 9080 is taken.",
)
@click.option(
    "--registry",
    "registry_at",
    is_flag=False,
    flag_value="",
    metavar="[[HOST:]PORT]",
    help="Also serve a schema registry, by default on port 8081, or on a free port if 8081 is taken.",
)
@click.option("--restart", is_flag=True, help="Restart a broker of a multi-broker cluster if it exits unexpectedly.")
@click.option(
    "--grow",
    is_flag=True,
    help="Add brokers to the stopped cluster in the --data directory. Set --brokers to the new total.",
)
@click.option("--detached-log", hidden=True)
@click.option("--default-profile", type=broker_options.profile_type, hidden=True)
@click.option("--plan", "plan_file", type=click.Path(exists=True, dir_okay=False), hidden=True)
@click.option("--free-registry-port", is_flag=True, hidden=True)
@click.option("--shared-variables", is_flag=True, hidden=True)
@click.option("--inspection-port", is_flag=True, hidden=True)
@click.option("--stop-with-stdin", is_flag=True, hidden=True)
@click.option(
    "--own-foreground",
    is_flag=True,
    hidden=True,
    help="Take over the terminal so that Ctrl-C does not reach the parent process.",
)
def command(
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
    detach: bool,
    ready_file: str | None,
    users: tuple[str, ...],
    sasl: str | None,
    tls: bool,
    oauth: bool,
    acls: tuple[str, ...],
    seed_file: str | None,
    console_at: str | None,
    registry_at: str | None,
    restart: bool,
    grow: bool,
    detached_log: str | None,
    default_profile: str | None,
    plan_file: str | None,
    free_registry_port: bool,
    shared_variables: bool,
    inspection_port: bool,
    stop_with_stdin: bool,
    own_foreground: bool,
) -> None:
    """Start a broker or a cluster, by default on 127.0.0.1:9092. Stop it with Ctrl-C or `blumfeld down`.

    \b
    Examples:
      blumfeld up
      blumfeld up -d
      blumfeld up -d --node 2
      blumfeld up --brokers 3 --data ./cluster --console
      blumfeld up --node-ids 0,1,2 --ports 9092,9095,9098
      blumfeld up --registry
      blumfeld up --port 0 --user alice:secret
    """
    if detach and node is not None and data is None:
        from blumfeld.cli.servers.local_clusters import start_in_memory_node

        start_in_memory_node(node, port)
        return
    if detach and detached_log is None:
        from blumfeld.cli.servers.background import run_detached

        sys.exit(run_detached(click.get_current_context().meta[_ARGUMENTS], ready_file))
    from blumfeld.launch.node_process import interpreter

    interpreter.prepare()
    from blumfeld.launch.node_process.main import serve
    from blumfeld.launch.services import Services
    from blumfeld.launch.settings.data_directory_check import check_data_directory
    from blumfeld.launch.settings.planning import StartOptions, saved_plan
    from blumfeld.launch.settings.resolution import resolve, resolve_planned
    from blumfeld.node.errors import StartError
    from blumfeld.node.plan import Plan, has_security_files, is_cluster_directory

    if detached_log is not None:
        from blumfeld.launch.running.records import READY_SUFFIX

        ready_file = ready_file or f"{detached_log}{READY_SUFFIX}"
    elif own_foreground:
        from blumfeld.cli.servers import terminal

        click.get_current_context().with_resource(terminal.own_foreground())
    seed = None
    if seed_file is not None:
        if node is not None:
            raise click.UsageError("--seed applies to a whole cluster and cannot be combined with --node.")
        from blumfeld.launch.seed.seed_file import read_seed

        with report_startup_errors():
            seed = read_seed(seed_file, show_progress=True)
        acls = (*acls, *seed.acls)
        if seed.schemas and registry_at is None:
            registry_at = ""
    if free_registry_port and registry_at == "":
        registry_at = "0"
    if sasl is not None and not users and not (seed and seed.users):
        raise click.UsageError("--sasl requires at least one --user.")
    if plan_file is None and node is not None and (data is None or not is_cluster_directory(data)):
        from blumfeld.cli.servers.local_clusters import refuse_node_without_cluster

        refuse_node_without_cluster(node, data)
    settings = broker_options.with_options(settings, metrics_port, control_port, as_version)
    has_total = bool(brokers or node_ids or ports)
    if grow and (not has_total or data is None or node is not None or not is_cluster_directory(data)):
        raise click.UsageError(
            "--grow requires both --brokers (the new total) and --data (the directory of an existing cluster). It "
            "cannot be combined with --node."
        )
    config_file = broker_options.check_removals(config_file, settings, unset, no_config=no_config)
    request = StartOptions(
        brokers, port, data, profile, config_file, settings, unset=unset, grow=grow, default_profile=default_profile
    )
    with report_startup_errors(), ExitStack() as undo:
        request = request.with_brokers(node_ids, ports)
        is_secured = has_security_files(data)
        needs_security = bool(users or oauth or tls or (seed and seed.users)) or (
            plan_file is None and node is None and is_secured
        )
        if needs_security or is_secured:
            os.umask(0o077)  # the brokers store credentials, so their files must be private
        security = None
        if needs_security:
            if data is not None and node is None:
                check_data_directory(data)  # before the saved security files are read
            needs_superuser = registry_at is not None and bool(acls)
            security = create_security(
                request, users, sasl, seed, acls, oauth=oauth, tls=tls, needs_superuser=needs_superuser
            )
        if acls and not (security and security.mechanisms):
            raise click.UsageError("ACLs require authentication. Add --user alice:secret or --oauth.")
        request = request._replace(security=security)
        if plan_file is not None:
            plan = Plan.load(plan_file)
            resolved = resolve_planned(plan, plan.nodes[0].id if node is None else node, request, os.environ)
        elif shared_variables:
            from blumfeld.launch.settings.shared_variables import resolve_shared

            resolved = resolve_shared(os.environ, lambda: resolve(request, os.environ, node_id=node), warn)
        else:
            resolved = resolve(request, os.environ, node_id=node)
        check_no_unfinished_repair(resolved)
        check_options_apply(resolved, request, is_one_node=node is not None, has_acls=bool(acls))
        if resolved.config.has_secrets:
            os.umask(0o077)  # dynamic configs may add secrets to the metadata log
        is_supervisor, recorder = len(resolved.plan.nodes) > 1 and node is None, None
        if plan_file is None:
            from blumfeld.launch.running import conflicts
            from blumfeld.launch.running.recorder import Recorder, describe_start, running_records

            directory = resolved.cluster_directory if node is None else data
            record = describe_start(
                resolved.plan, resolved.node_id, resolved.config, directory, is_supervisor=is_supervisor
            )
            conflicts.check_not_running(record, running_records() if record.directories else (), node, advise_restarts)
            undo.enter_context(
                saved_plan(resolved.plan, resolved.cluster_directory, security, StartError, click.ClickException)
            )
            conflicts.check_ports_free(record, node)
            if is_recorded():
                from blumfeld.cli.servers import background

                replaced = background.take_over(record)
                record = background.with_start(record, request, resolved, registry_at)
                recorder = click.get_current_context().with_resource(Recorder(record))
            if security is not None:
                register_ports(security, resolved)
        for warning in resolved.saved.warnings if resolved.saved else ():
            warn(warning)
        registry = None if registry_at is None else create_registry(registry_at, security)
        if registry is not None:
            resolved = resolved._replace(config=registry.advertise(resolved.config))
        console = None if console_at is None else create_console(console_at, security, registry)
        notes = new_data_notes(data, resolved) if data is not None and plan_file is None else ()
        services = Services(
            security, registry, seed, console, notes, is_inspected=inspection_port or console is not None
        )
        if recorder is not None:
            undo.enter_context(background.recording_failure(recorder))
            resolved, services = background.keep_recorded(recorder, replaced, resolved, services)
            if detached_log is not None:
                resolved, services = background.go_to_background(detached_log, recorder, resolved, services)
        if ready_file is not None and os.path.isfile(ready_file):
            from blumfeld.cli.servers.earlier_ready_file import set_aside

            undo.enter_context(set_aside(ready_file))
        if not is_supervisor:
            if restart:
                warn("--restart has no effect on a single broker.")
            sys.exit(serve(resolved, services, ready_file, stop_with_stdin))
        sys.exit(run_cluster(resolved, services, ready_file, stop_with_stdin, recorder, restart=restart))
