"""The plan of `blumfeld up`: check its options, and resolve the nodes and their configuration."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import click

from blumfeld.cli.servers import broker_options
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.cli.servers.up_options import UpOptions
from blumfeld.config.listeners import parse_listeners
from blumfeld.env.printable import warn
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import Resolved, resolve, resolve_planned
from blumfeld.node.plan import REPAIR_FILE, Plan, has_security_files, is_cluster_directory

if TYPE_CHECKING:
    from blumfeld.launch.seed.seed_file import Seed


def load_seed(options: UpOptions) -> tuple[UpOptions, Seed | None]:
    """Read the file of `--seed`. Return `options` with the ACLs and the registry that the seed needs, and the seed."""
    if options.seed_file is None:
        return options, None
    if options.node is not None:
        raise click.UsageError("--seed applies to a whole cluster and cannot be combined with --node.")
    from blumfeld.launch.seed.seed_file import read_seed

    with report_startup_errors():
        seed = read_seed(options.seed_file, show_progress=True)
    seed.has_reported_missing_schemas = options.is_clone
    if seed.schemas and options.registry_at is None:
        options = options._replace(registry_at="")
    return options._replace(acls=(*options.acls, *seed.acls)), seed


def make_request(options: UpOptions, seed: Seed | None) -> StartOptions:
    """Refuse options that contradict each other, and return those that describe the nodes."""
    data, node = options.data, options.node
    if options.sasl is not None and not options.users and not (seed and seed.users):
        raise click.UsageError("--sasl requires at least one --user.")
    if options.plan_file is None and node is not None and (data is None or not is_cluster_directory(data)):
        from blumfeld.cli.servers.local_clusters import refuse_node_without_cluster

        refuse_node_without_cluster(node, data)
    settings = broker_options.with_options(
        options.settings, options.metrics_port, options.control_port, options.as_version
    )
    has_total = bool(options.brokers or options.node_ids or options.ports)
    if options.grow and (not has_total or data is None or node is not None or not is_cluster_directory(data)):
        raise click.UsageError(
            "--grow requires both --brokers (the new total) and --data (the directory of an existing cluster). It "
            "cannot be combined with --node."
        )
    request = StartOptions(
        brokers=options.brokers,
        port=options.port,
        data=data,
        profile=options.profile,
        config_file=broker_options.check_removals(
            options.config_file, settings, options.unset, no_config=options.no_config
        ),
        settings=settings,
        unset=options.unset,
        grow=options.grow,
        default_profile=options.default_profile,
    )
    with report_startup_errors():
        return request.with_brokers(options.node_ids, options.ports)


def with_security(options: UpOptions, request: StartOptions, seed: Seed | None) -> StartOptions:
    """Return `request` with the security that the options, the seed or the data directory ask for."""
    is_secured = has_security_files(options.data)
    is_requested = bool(options.users or options.oauth or options.tls or (seed and seed.users))
    is_whole_cluster = options.plan_file is None and options.node is None
    if is_requested or is_secured:
        os.umask(0o077)  # the brokers store credentials, so their files must be private
    security = None
    if is_requested or (is_secured and is_whole_cluster):
        from blumfeld.cli.servers.up_security import create_security

        security = create_security(options, request, seed)
    if options.acls and not (security and security.mechanisms):
        if seed is not None:
            from blumfeld.launch.seed.user_advice import advise_user

            advice = advise_user(options.acls, [topic.name for topic in seed.topics])
            raise click.UsageError(f"ACLs require authentication. Add {advice.options} to use the seed's topics.")
        raise click.UsageError("ACLs require authentication. Add --user alice:secret or --oauth.")
    return request._replace(security=security)


def resolve_nodes(options: UpOptions, request: StartOptions) -> Resolved:
    """Return the plan of the nodes and the configuration of this process, or refuse to start with them."""
    node = options.node
    if options.plan_file is not None:
        plan = Plan.load(options.plan_file)
        resolved = resolve_planned(plan, plan.nodes[0].id if node is None else node, request, os.environ)
    elif options.shared_variables:
        from blumfeld.launch.settings.shared_variables import resolve_shared

        resolved = resolve_shared(os.environ, lambda: resolve(request, os.environ, node_id=node), warn)
    else:
        resolved = resolve(request, os.environ, node_id=node)
    _check_no_unfinished_repair(resolved)
    _check_options_apply(resolved, request, is_one_node=node is not None, has_acls=bool(options.acls))
    if resolved.config.has_secrets:
        os.umask(0o077)  # dynamic configs may add secrets to the metadata log
    return resolved


def _check_options_apply(resolved: Resolved, request: StartOptions, *, is_one_node: bool, has_acls: bool) -> None:
    """Refuse security options that the resolved configuration would ignore, and warn of an overridden port."""
    config = resolved.config
    if is_one_node and request.security is not None and resolved.plan.security_directory is None:
        raise click.UsageError(
            "--user, --oauth and --tls cannot secure only one node. Stop the cluster and start it without --node."
        )
    if request.security is not None and not parse_listeners(config).broker:
        raise click.UsageError(
            "--user, --oauth and --tls secure the listeners for clients, and this node has only controller listeners. "
            "Remove those options, and secure the controller listeners with properties."
        )
    if has_acls and not config.optional_str("authorizer.class.name"):
        raise click.UsageError(
            f"The ACLs would not be enforced, because {config.origin('authorizer.class.name')} sets an empty "
            "authorizer.class.name. Remove that setting or the ACLs."
        )
    if request.port and config.origin("listeners") == "--set":
        ports = [listener.port for listener in parse_listeners(config).broker]
        if ports and request.port not in ports:
            warn(f"--port {request.port} has no effect, because --set listeners overrides it.")


def _check_no_unfinished_repair(resolved: Resolved) -> None:
    """Refuse to start a node whose directories an interrupted `blumfeld recover` has changed only in part."""
    own = resolved.config.log_dirs if resolved.config.keeps_data else ()
    for directory in (*own, *(node.directory for node in resolved.plan.nodes)):
        if directory and os.path.exists(path := os.path.join(directory, REPAIR_FILE)):
            raise click.ClickException(
                f"A repair of {directory} has not finished. If it was interrupted, run the same `blumfeld recover` "
                f"command again, with --execute. {path} names the subcommand."
            )
