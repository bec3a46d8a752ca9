"""`blumfeld up`: run one broker in this process, or a cluster with one process per broker."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import click

from blumfeld.cli import sources
from blumfeld.cli.refusals import explained

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping

    from blumfeld.launch.console import Console
    from blumfeld.launch.resolution import Request, Resolved
    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.launch.seed.seed_file import Seed

PASSWORD = "BLUMFELD_PASSWORD"  # noqa: S105  a variable name, not a secret
A_YEAR_S = 365 * 86_400.0


def _withdraw(context: click.Context, parameter: click.Parameter, path: str | None) -> str | None:
    """Remove a stale ready file first, so that it cannot signal readiness if this start fails."""
    if path is not None and not context.resilient_parsing:
        from blumfeld.launch.ready import Ready

        try:
            Ready.withdraw(path)
        except OSError as error:
            raise click.BadParameter(f"{path}: {error.strerror}") from error
    return path


class _Up(click.Command):
    """A command that rejects positional arguments with a hint for users of `kafka-server-start.sh FILE`."""

    allow_extra_args = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = super().parse_args(ctx, args)
        if words and not ctx.resilient_parsing:
            ctx.fail(f"Unexpected argument: {' '.join(words)}. To use a properties file, give --config FILE.")
        return words


@click.command("up", cls=_Up)
@sources.start
@click.option(
    "--ready-file",
    type=click.Path(dir_okay=False),
    is_eager=True,
    callback=_withdraw,
    help="Write connection details to FILE once the broker is ready, and remove it on shutdown.",
)
@click.option(
    "--user",
    "users",
    multiple=True,
    metavar="NAME[:PASSWORD]",
    help="Enable SASL authentication and create this user; repeatable. @FILE reads one user per line.",
)
@click.option(
    "--sasl",
    type=click.Choice(["scram-sha-512", "scram-sha-256", "plain"], case_sensitive=False),
    help="SASL mechanism for --user.  [default: scram-sha-512]",
)
@click.option("--tls", is_flag=True, help="Enable TLS with a generated certificate authority and certificate.")
@click.option(
    "--oauth",
    is_flag=True,
    help="Require OAuth bearer tokens, from the built-in token issuer or from `blumfeld token`.",
)
@click.option(
    "--acl",
    "acls",
    multiple=True,
    metavar="RULE",
    help=(
        "Add an ACL in the syntax of `acls add`, such as 'alice --producer --topic orders'; repeatable. "
        "Without ACLs, every operation is allowed."
    ),
)
@click.option(
    "--seed",
    "seed_file",
    type=click.Path(exists=True, dir_okay=False),
    help="Initialize a new cluster with the topics, records, users and ACLs in this YAML, JSON or TOML file.",
)
@click.option(
    "--console",
    "console_at",
    is_flag=False,
    flag_value="",
    metavar="[[HOST:]PORT]",
    help="Also serve the web console, by default on port 9080 or a free port.",
)
@click.option("--restart", is_flag=True, help="Restart a broker of a multi-broker cluster if it exits unexpectedly.")
@click.option("--grow", is_flag=True, help="Add brokers to the stopped cluster in --data until it has --brokers.")
@click.option("--default-profile", type=sources.profile_type, hidden=True)
@click.option("--plan", "plan_file", type=click.Path(exists=True, dir_okay=False), hidden=True)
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
    data: str | None,
    node: int | None,
    metrics_port: str | None,
    as_version: str | None,
    profile: str | None,
    config_file: str | None,
    settings: tuple[str, ...],
    unset: tuple[str, ...],
    no_config: bool,
    ready_file: str | None,
    users: tuple[str, ...],
    sasl: str | None,
    tls: bool,
    oauth: bool,
    acls: tuple[str, ...],
    seed_file: str | None,
    console_at: str | None,
    restart: bool,
    grow: bool,
    default_profile: str | None,
    plan_file: str | None,
    stop_with_stdin: bool,
    own_foreground: bool,
) -> None:
    """Start a broker or a cluster, by default on 127.0.0.1:9092. Press Ctrl-C to stop.

    \b
    Examples:
      blumfeld up
      blumfeld up --brokers 3 --data ./cluster --console
      blumfeld up --port 0 --user alice:secret
    """
    from blumfeld.launch import interpreter

    interpreter.prepare()
    from blumfeld.launch.errors import StartError
    from blumfeld.launch.kept_settings import restored_on_failure
    from blumfeld.launch.main import serve
    from blumfeld.launch.plan import Plan, is_guarded, is_home
    from blumfeld.launch.resolution import Request, resolve, resolve_planned

    if own_foreground:
        from blumfeld.cli import terminal

        click.get_current_context().with_resource(terminal.own_foreground())
    seed = None
    if seed_file is not None:
        if node is not None:
            raise click.UsageError("--seed applies to a whole cluster and cannot be combined with --node.")
        from blumfeld.launch.seed.seed_file import read_seed

        with explained():
            seed = read_seed(seed_file)
        acls = (*acls, *seed.acls)
    if sasl is not None and not users and not (seed and seed.users):
        raise click.UsageError("--sasl requires at least one --user.")
    if plan_file is None and node is not None and (data is None or not is_home(data)):
        raise click.UsageError("--node requires --data with the directory of an existing cluster.")
    settings = sources.with_options(settings, metrics_port, as_version)
    if grow and (brokers is None or data is None or node is not None or not is_home(data)):
        raise click.UsageError("--grow needs --brokers and the --data of an existing cluster, without --node")
    config_file = sources.check_removals(config_file, settings, unset, no_config=no_config)
    request = Request(
        brokers, port, data, profile, config_file, settings, unset=unset, grow=grow, default_profile=default_profile
    )
    with explained(), ExitStack() as undo:
        has_guard = is_guarded(data)
        guards = bool(users or oauth or tls or (seed and seed.users)) or (
            plan_file is None and node is None and has_guard
        )
        if guards or has_guard:
            os.umask(0o077)  # the brokers store credentials, so their files must be private
        guard = _guard(request, users, sasl, seed, acls, oauth=oauth, tls=tls) if guards else None
        if acls and not (guard and guard.mechanisms):
            raise click.UsageError("ACLs require authentication. Add --user alice:secret or --oauth.")
        request = request._replace(guard=guard)
        if plan_file is not None:
            plan = Plan.load(plan_file)
            resolved = resolve_planned(plan, plan.nodes[0].id if node is None else node, request, os.environ)
        else:
            resolved = resolve(request, os.environ, node_id=node)
        if resolved.config.has_secrets:
            os.umask(0o077)  # dynamic configs may add secrets to the metadata log
        if plan_file is None:
            if node is None and resolved.home is not None:
                undo.enter_context(restored_on_failure(resolved.plan, resolved.home, StartError, click.ClickException))
                resolved.plan.keep(resolved.home)
            if guard is not None:
                _set_up(guard, resolved)
        for warning in resolved.kept.warnings if resolved.kept else ():
            click.echo(f"Warning: {warning}", err=True)
        plant = None if seed is None else _planter(seed, guard)
        console = None if console_at is None else _console(console_at, guard)
        if len(resolved.plan.nodes) == 1 or node is not None:
            sys.exit(
                serve(
                    resolved.plan,
                    resolved.node_id,
                    resolved.config,
                    ready_file=ready_file,
                    stop_with_stdin=stop_with_stdin,
                    clients={} if guard is None else guard.client_files,
                    plant=plant,
                    console=console,
                    kept=resolved.kept,
                )
            )
        if resolved.kept is not None:
            resolved.kept.save()
        _run_all(resolved, ready_file, restart, {} if guard is None else guard.client_files, plant, console)


def _planter(seed: Seed, guard: Guard | None) -> Callable[[str], Coroutine[Any, Any, None]]:
    """Return a coroutine function that loads the seed into the cluster at a given address."""
    from blumfeld.launch.seed.seed_file import plant_at, properties_of_planter

    properties = properties_of_planter(guard)
    return lambda address: plant_at(address, seed, properties)


def _console(address: str, guard: Guard | None) -> Console:
    """Create the web console, which has full access to the cluster and stops when this command ends."""
    from blumfeld.launch.console import Console
    from blumfeld.launch.seed.seed_file import properties_of_planter

    has_logins = guard is not None and bool(guard.mechanisms)
    console = click.get_current_context().with_resource(Console(address, has_logins=has_logins))
    console.properties = properties_of_planter(guard, lifetime_s=A_YEAR_S)
    return console


def _guard(
    request: Request,
    users: tuple[str, ...],
    sasl: str | None,
    seed: Seed | None,
    acls: tuple[str, ...],
    *,
    oauth: bool,
    tls: bool,
) -> Guard:
    """Set up authentication, TLS and ACLs for the cluster. Temporary files are removed when this command ends."""
    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.launch.security.security_setup import put_up
    from blumfeld.launch.security.users import read_users

    def advertised() -> list[str]:
        from blumfeld.config.sources import load
        from blumfeld.launch.kept_settings import of_data

        settings = of_data(data).then(request.changes).values
        return load(environment=os.environ, settings=settings).list("advertised.listeners")

    data = request.data
    context = click.get_current_context()
    guard = context.with_resource(Guard.beside(data))
    issuer = put_up(
        guard,
        data,
        users=read_users(users, _password),
        mechanism=None if sasl is None else sasl.upper(),
        oauth=oauth,
        tls=tls,
        advertised=advertised,
        acls=acls,
        seed=seed,
    )
    os.environ.pop(PASSWORD, None)  # do not pass the password on to broker processes
    if issuer is not None:
        context.with_resource(issuer)
    return guard


def _password(name: str) -> str:
    """Return the password of a user given without one, from the environment or from a prompt."""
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


def _set_up(guard: Guard, resolved: Resolved) -> None:
    """Save the security files once the data directory has been validated, and register them for the broker ports."""
    from blumfeld.config.listeners import parse_listeners
    from blumfeld.launch.security.cluster_security import Signposts

    guard.save()
    nodes = resolved.plan.nodes
    ports = [node.port for node in nodes] if len(nodes) > 1 else [parse_listeners(resolved.config).broker[0].port]
    click.get_current_context().with_resource(Signposts(guard.directory, ports))


def _run_all(
    resolved: Resolved,
    ready_file: str | None,
    restart: bool,
    clients: Mapping[str, str],
    plant: Callable[[str], Coroutine[Any, Any, None]] | None,
    console: Console | None,
) -> None:
    import contextlib
    import shlex
    import shutil
    import tempfile
    from dataclasses import replace

    from blumfeld.cli.progress import Bar
    from blumfeld.launch import interpreter
    from blumfeld.launch.plan import PLAN_FILE
    from blumfeld.launch.process import StartFailed
    from blumfeld.launch.supervisor import Supervisor

    interpreter.resume()
    plan, data = resolved.plan, resolved.home
    scratch = tempfile.mkdtemp(prefix="blumfeld-")
    try:
        if data is None:
            plan.save(os.path.join(scratch, PLAN_FILE))
        by_hand = None if data is None or restart else f"blumfeld up --data {shlex.quote(data)}"
        plan_file = os.path.join(data or scratch, PLAN_FILE)
        supervisor = Supervisor(plan, plan_file, scratch, restart=restart, by_hand=by_hand)
        try:
            with Bar("starting", len(plan.nodes), "brokers") as bar:
                ready = supervisor.start(bar.advance)
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        if ready is None:
            sys.exit(0)
        ready = replace(ready, clients=clients, console="" if console is None else console.url)
        try:
            if plant is not None:
                import asyncio

                asyncio.run(plant(ready.bootstrap_servers))
            if console is not None:
                console.start(ready, supervisor.ready_files)
            if ready_file is not None:
                ready.write(ready_file)
            where = "in memory (lost on exit)" if data is None else data
            with contextlib.suppress(OSError):  # a closed stdout must not stop the cluster
                click.echo(
                    f"blumfeld  {len(ready.brokers)} brokers ready\n"
                    f"  bootstrap  {ready.bootstrap_servers}\n  data  {where}"
                    + "".join(f"\n{line}" for line in (resolved.kept.describe() if resolved.kept else ()))
                    + (f"\n  console  {ready.console}" if ready.console else "")
                    + (f"\n  Prometheus metrics  {', '.join(ready.metrics.values())}" if ready.metrics else "")
                    + (f"\n  client config files  {os.path.dirname(clients['java'])}" if clients else "")
                )
            supervisor.watch()
        finally:
            if ready_file is not None:
                ready.take_back(ready_file)
            code = supervisor.stop()
        sys.exit(code)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
