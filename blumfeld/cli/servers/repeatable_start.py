"""Collect the options and variables of this `blumfeld up` that its data directory does not keep, for its record.

Invariants:
- The result has no value of `--user` or `--set`, and none of a variable that could hold a secret.
- The options never start a node without its data or its authentication. If they would, there are none.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.config import variables
from blumfeld.config.kafka_config import Config, is_implicit_origin, parse_settings
from blumfeld.config.listeners import parse_listeners
from blumfeld.config.options import AUTHORIZER_PROPERTIES, find_option
from blumfeld.config.placeholders import PROVIDERS
from blumfeld.launch.processes import registry_environment
from blumfeld.launch.running.records import Start
from blumfeld.launch.settings.saved_settings import CONTROL_PORT

if TYPE_CHECKING:
    from blumfeld.cli.servers.up_options import UpOptions
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import Resolved

_BROKER_PREFIXES: Final = (variables.PREFIX, variables.DEFAULT_PREFIX, variables.MOUNTED_CONFIG, variables.MOUNTED_DATA)
_REGISTRY_PREFIXES: Final = ("SCHEMA_REGISTRY_", "BLUMFELD_REGISTRY_")
_CONSOLE_PREFIX: Final = "BLUMFELD_CONSOLE_"
_NOT_REPEATED: Final = (
    *("KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS", "KAFKA_HOME", registry_environment.URL),
    *(registry_environment.USER_INFO, registry_environment.CA_FILE, registry_environment.CERT_FILE),
    *variables.CLUSTER_ID_SYNONYMS,
)
"""The variables that are meant for clients, or that apply only to a new cluster."""
_PARTS: Final = {
    variables.CREATE_TOPICS_SEPARATOR: variables.CREATE_TOPICS_PROPERTY,
    "KAFKA_ADVERTISED_PORT": "advertised.listeners",
}
"""The variables that affect a property only together with another variable."""
_DIRECTORIES: Final = ("log.dirs", "log.dir", "metadata.log.dir")
_FILES: Final = ("store.location", ".file")
"""The endings of the properties that name a file."""
_URL_WITH_SECRET: Final = r"(?s)://.*[@?]"  # noqa: S105  a pattern for user information or a query


def describe_repetition(
    request: StartOptions, resolved: Resolved, given: UpOptions, environment: Mapping[str, str]
) -> Start:
    """Return what a later command needs to repeat this start. `given` holds the parameters of `up`."""
    config = resolved.config
    recorded = _recordable_variables(config, environment)
    names = sorted(environment.keys() - {*recorded, *_NOT_REPEATED})
    unrecorded = [name for name in names if name.startswith(_BROKER_PREFIXES)]
    control_port = None
    if CONTROL_PORT in parse_settings(given.settings) and given.control_port is None:
        unrecorded.append(f"--set {CONTROL_PORT}")
    elif config.int(CONTROL_PORT) >= 0 and config.origin(CONTROL_PORT) != "environment":
        control_port = config.int(CONTROL_PORT)  # a saved profile or properties file does not open it again

    services = ["--restart"] if given.restart else []
    prefixes: list[str] = []
    if given.registry_at is not None:
        services += filter(None, ("--registry", given.registry_at))
        prefixes += _REGISTRY_PREFIXES
    if given.console_at is not None:
        services += filter(None, ("--console", given.console_at))
        prefixes.append(_CONSOLE_PREFIX)
    for_services = [name for name in names if name.startswith(tuple(prefixes))]

    directory = None
    other_values = (environment.get(name, "") for name in (*unrecorded, *for_services))
    if _has_relative_path(config) or any(map(_is_relative_file, other_values)):
        with suppress(OSError):  # the working directory was removed
            directory = os.getcwd()
    options = _select_data(request, resolved, given.node)
    if options is not None:
        options += [*_port_options(request, resolved, given.node), *services]
    return Start(
        options=options,
        variables=recorded,
        unrecorded=unrecorded,
        unrecorded_for_services=for_services,
        directory=directory,
        control_port=control_port,
        ready_file=given.ready_file and os.path.abspath(given.ready_file),
    )


def _recordable_variables(config: Config, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that set a known property that is not sensitive, unless `--set` overrides them."""
    properties = variables.property_names(environment)
    properties |= {part: name for part, name in _PARTS.items() if part in environment}
    from_environment = next((layer.properties for layer in config.layers if layer.origin == "environment"), {})
    recordable = {}
    for variable, name in sorted(properties.items()):
        option, value = find_option(name), environment[variable]
        is_public = name in AUTHORIZER_PROPERTIES if option is None else not option.sensitive
        is_applied = name in from_environment and not config.origin(name).startswith("--set")
        is_assignable = variable.isascii() and variable.isidentifier()
        if is_public and is_applied and is_assignable and not re.search(_URL_WITH_SECRET, value):
            recordable[variable] = value
    return recordable


def _is_relative_file(value: str) -> bool:
    """Return whether the value of a variable, or of a Java option in it, is the relative path of a file."""
    return any(not os.path.isabs(word) and os.path.isfile(word) for word in (value, *re.split(r"[\s=]", value)))


def _has_relative_path(config: Config) -> bool:
    """Return whether a property depends on the working directory, as the placeholder of a config provider can."""
    paths = [*config.log_dirs, config.optional_str("metadata.log.dir")] if config.keeps_data else []
    paths += [str(text) for layer in config.layers for name, text in layer.properties.items() if name.endswith(_FILES)]
    return config.is_given(PROVIDERS) or any(path and not os.path.isabs(path) for path in paths)


def _select_data(request: StartOptions, resolved: Resolved, node: int | None) -> list[str] | None:
    """Return the options that select this start's nodes and their data, or None if that needs unrecorded values."""
    config = resolved.config
    if not config.keeps_data or (request.security is not None and request.security.is_temporary):
        return None
    if node is not None and request.data is not None:
        return ["--data", os.path.realpath(request.data), "--node", str(node)]
    if resolved.cluster_directory is not None:
        return ["--data", os.path.realpath(resolved.cluster_directory)]
    # The properties describe the node. It finds its saved settings only after they have named its directories.
    file = request.config_file
    if file and not os.path.isfile(file):
        return None  # a pipe
    sources = ("default", "environment", "--data", file)
    if any(config.origin(name) not in sources for name in _DIRECTORIES):
        return None
    options = ["--config", os.path.abspath(file)] if file else []
    if request.data is not None:
        options += ["--data", os.path.realpath(request.data)]
    if request.node_ids:
        options += ["--node-ids", str(request.node_ids[0])]
    elif request.brokers is not None:
        options += ["--brokers", "1"]  # it selects the default profile
    return options


def _port_options(request: StartOptions, resolved: Resolved, node: int | None) -> list[str]:
    """Return the option that keeps the ports of this start, unless `cluster.json` keeps them."""
    config = resolved.config
    origins = {each.origin for name in ("listeners", "advertised.listeners") for each in config.settings(name)}
    has_own_listeners = any(not is_implicit_origin(origin) for origin in origins - {"--port", "--brokers"})
    if request.port is None or (resolved.cluster_directory is not None and not has_own_listeners):
        return []
    if len(request.ports) > 1:
        return ["--ports", ",".join(map(str, request.ports))]
    if node is not None:
        return ["--port", str(request.port)] if request.port else []  # the port of the first node
    bound = parse_listeners(config).broker
    return ["--port", str(bound[0].port if bound else request.port)]  # it also selects a controller's default profile
