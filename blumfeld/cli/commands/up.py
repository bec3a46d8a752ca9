"""`blumfeld up`: run one broker in this process, or a cluster with one process per broker."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.startup_errors import report_startup_errors

if TYPE_CHECKING:
    from blumfeld.launch.processes.console import ConsoleProcess
    from blumfeld.launch.processes.registry import RegistryProcess
    from blumfeld.launch.running.recorder import Recorder
    from blumfeld.launch.running.records import Record
    from blumfeld.launch.seed.seed_file import Seed
    from blumfeld.launch.services import Services
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import Resolved
    from blumfeld.node.cluster_security import ClusterSecurity
    from blumfeld.node.ready_file import Ready

PASSWORD = "BLUMFELD_PASSWORD"  # noqa: S105  a variable name, not a secret
ONE_YEAR_S = 365 * 86_400.0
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
            security = _set_up_security(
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

            resolved = resolve_shared(os.environ, lambda: resolve(request, os.environ, node_id=node), _warn)
        else:
            resolved = resolve(request, os.environ, node_id=node)
        _check_no_unfinished_repair(resolved)
        _check_options_apply(resolved, request, is_one_node=node is not None, has_acls=bool(acls))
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
            conflicts.check_not_running(record, running_records() if record.directories else (), node, _advise_restarts)
            undo.enter_context(
                saved_plan(resolved.plan, resolved.cluster_directory, security, StartError, click.ClickException)
            )
            conflicts.check_ports_free(record, node)
            if _is_recorded():
                from blumfeld.cli.servers import background

                replaced = background.take_over(record)
                record = background.with_start(record, request, resolved, registry_at)
                recorder = click.get_current_context().with_resource(Recorder(record))
            if security is not None:
                _register_ports(security, resolved)
        for warning in resolved.saved.warnings if resolved.saved else ():
            _warn(warning)
        registry = None if registry_at is None else _registry(registry_at, security)
        if registry is not None:
            resolved = resolved._replace(config=registry.advertise(resolved.config))
        console = None if console_at is None else _console(console_at, security, registry)
        notes = _new_data_notes(data, resolved) if data is not None and plan_file is None else ()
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
                _warn("--restart has no effect on a single broker.")
            sys.exit(serve(resolved, services, ready_file, stop_with_stdin))
        sys.exit(_run_cluster(resolved, services, ready_file, stop_with_stdin, recorder, restart=restart))


def _advise_restarts(member: Record) -> list[str]:
    from blumfeld.launch.running.clusters import known_clusters
    from blumfeld.launch.running.guidance import advise_restarts

    return advise_restarts(c for c in known_clusters() if any(own.process == member.process for own in c.records))


def _is_recorded() -> bool:
    """Return whether this process keeps a record. A child of a supervisor, pytest, `run` or `crash-test` has none."""
    options = click.get_current_context().params
    if options["plan_file"] is not None or options["stop_with_stdin"]:
        return False
    from blumfeld.launch.running.records import IS_SUPPORTED

    return IS_SUPPORTED


def _make_temp_dir() -> str:
    """Create a private directory for files that this process needs as long as it runs. Raises OSError."""
    if _is_recorded():
        from blumfeld.launch.running.cleanup import recorded_temp_directory

        return recorded_temp_directory()
    from blumfeld.node.private_files import temporary_directory

    return temporary_directory()


def _warn(text: str) -> None:
    click.echo(f"Warning: {text}", err=True)


def _check_options_apply(resolved: Resolved, request: StartOptions, *, is_one_node: bool, has_acls: bool) -> None:
    """Refuse security options that the resolved configuration would ignore, and warn of an overridden port."""
    from blumfeld.config.listeners import parse_listeners

    config = resolved.config
    if is_one_node and request.security is not None and resolved.plan.security_directory is None:
        raise click.UsageError(
            "--user, --oauth and --tls cannot secure only one node. Stop the cluster and start it without --node."
        )
    if has_acls and not config.optional_str("authorizer.class.name"):
        raise click.UsageError(
            f"The ACLs would not be enforced, because {config.origin('authorizer.class.name')} sets an empty "
            "authorizer.class.name. Remove that setting or the ACLs."
        )
    if request.port and config.origin("listeners") == "--set":
        ports = [listener.port for listener in parse_listeners(config).broker]
        if ports and request.port not in ports:
            _warn(f"--port {request.port} has no effect, because --set listeners overrides it.")


def _check_no_unfinished_repair(resolved: Resolved) -> None:
    """Refuse to start a node whose directories an interrupted `blumfeld recover` has changed only in part."""
    from blumfeld.node.plan import REPAIR_FILE

    own = resolved.config.log_dirs if resolved.config.keeps_data else ()
    for directory in (*own, *(node.directory for node in resolved.plan.nodes)):
        if directory and os.path.exists(path := os.path.join(directory, REPAIR_FILE)):
            raise click.ClickException(
                f"A repair of {directory} has not finished. If it was interrupted, run the same `blumfeld recover` "
                f"command again, with --execute. {path} names the subcommand."
            )


def _new_data_notes(data: str, resolved: Resolved) -> tuple[str, ...]:
    """Return a banner line if no node has stored anything in `data`, because a mistyped path looks like lost data."""
    from blumfeld.node.plan import is_log_directory

    directories = (*resolved.config.log_dirs, *(node.directory for node in resolved.plan.nodes))
    if any(directory and is_log_directory(directory) for directory in directories):
        return ()
    created = "node" if resolved.cluster_directory is None else "cluster"  # such a node may join other nodes
    return (f"  new {created}  {os.path.abspath(data)} held no data; if you expected existing topics, check --data",)


def _console(address: str, security: ClusterSecurity | None, registry: RegistryProcess | None) -> ConsoleProcess:
    """Create the console process, which connects to the cluster as a superuser and stops when this command ends."""
    from blumfeld.cli.servers.server_files import check_password_variable
    from blumfeld.launch.processes.console import PASSWORD, ConsoleProcess
    from blumfeld.launch.seed.seed_file import superuser_properties

    check_password_variable(PASSWORD)
    secured = "cluster" if security and security.mechanisms else "registry" if registry and registry.user_info else ""
    properties = superuser_properties(security, lifetime_s=ONE_YEAR_S)
    console = ConsoleProcess(address, properties, secured=secured, make_temp_dir=_make_temp_dir)
    return click.get_current_context().with_resource(console)


def _registry(address: str, security: ClusterSecurity | None) -> RegistryProcess:
    """Create the schema registry, which stops when this command ends.

    `address` takes precedence over the `SCHEMA_REGISTRY_*` environment variables.
    """
    from blumfeld.cli.servers.registry_variables import Variables
    from blumfeld.launch.processes.console import HOST
    from blumfeld.launch.processes.http_server import parse_address
    from blumfeld.launch.processes.registry import PASSWORD, PORT, RegistryProcess
    from blumfeld.launch.seed.seed_file import superuser_properties

    variables = Variables(os.environ)
    host, port = parse_address("--registry", address)
    try:
        listener = variables.listener()
    except ValueError as error:
        raise click.ClickException(str(error)) from error
    if listener is not None:
        host, port = host or listener.host, listener.port if port is None else port
    properties = superuser_properties(security, lifetime_s=ONE_YEAR_S) or variables.client_properties()
    has_tls = bool(listener and listener.has_tls)
    registry = RegistryProcess(
        host or HOST, port, properties, os.environ, has_tls=has_tls, make_temp_dir=_make_temp_dir
    )
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if port is None and not registry.url.endswith(f":{PORT}"):
        _warn(f"port {PORT} is in use, so the schema registry is at {registry.url}")
    return click.get_current_context().with_resource(registry)


def _set_up_security(
    request: StartOptions,
    users: tuple[str, ...],
    sasl: str | None,
    seed: Seed | None,
    acls: tuple[str, ...],
    *,
    oauth: bool,
    tls: bool,
    needs_superuser: bool,
) -> ClusterSecurity:
    """Set up authentication, TLS and ACLs for the cluster. Temporary files are removed when this command ends."""
    from blumfeld.launch.security.security_setup import set_up_security
    from blumfeld.launch.security.users import read_users
    from blumfeld.node.cluster_security import ClusterSecurity

    def advertised() -> list[str]:
        from blumfeld.config.kafka_config import load
        from blumfeld.launch.settings.saved_settings import of_data

        settings = of_data(data).updated_with(request.changes).values
        variables = {name: value for name, value in os.environ.items() if "_ADVERTISED_" in name.upper()}
        return load(environment=variables, settings=settings).list("advertised.listeners")

    data = request.data
    context = click.get_current_context()
    security = context.with_resource(ClusterSecurity.for_data(data, _make_temp_dir))
    issuer = set_up_security(
        security,
        data,
        users=read_users(users, _password),
        mechanism=None if sasl is None else sasl.upper(),
        oauth=oauth,
        tls=tls,
        advertised=advertised,
        acls=acls,
        seed=seed,
        needs_superuser=needs_superuser,
    )
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if issuer is not None:
        context.with_resource(issuer)
    return security


def _password(name: str) -> str:
    """Return the password for user `name` from `$BLUMFELD_PASSWORD`, or else prompt for it."""
    password = os.environ.get(PASSWORD)
    if password:
        return password
    missing = click.UsageError(f"--user {name} needs a password. Use --user {name}:PASSWORD, or set ${PASSWORD}.")
    if click.get_current_context().params["stop_with_stdin"]:
        raise missing
    try:
        return str(click.prompt(f"Password for {name}", hide_input=True, err=True))
    except click.Abort:
        if sys.stdin.isatty():
            raise
        raise missing from None


def _register_ports(security: ClusterSecurity, resolved: Resolved) -> None:
    """Record the directory of the cluster's security files under each broker's port number.

    `blumfeld token` uses this record to find the files of the cluster on a given port.
    """
    from blumfeld.config.listeners import parse_listeners
    from blumfeld.node.cluster_security import PortRegistration

    nodes = resolved.plan.nodes
    ports = [node.port for node in nodes] if len(nodes) > 1 else [parse_listeners(resolved.config).broker[0].port]
    click.get_current_context().with_resource(PortRegistration(security.directory, ports))


def _run_cluster(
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
        temp_dir = _make_temp_dir()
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
