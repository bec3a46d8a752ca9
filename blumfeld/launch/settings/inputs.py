"""Read the configuration that lies outside the command line: the properties file, variables and mounted files.

Translates the conventions of Apache's, Confluent's and Bitnami's images into plain properties. Each translation is
imported only when its input is present.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from blumfeld.config.kafka_config import IMAGE, Config, Layer, parse_settings
from blumfeld.config.placeholders import PROVIDERS
from blumfeld.config.properties import parse_properties
from blumfeld.config.values import split_list
from blumfeld.config.variables import (
    ALLOW_PLAINTEXT,
    FILE_VARIABLES,
    JAVA_OPTIONS,
    LONG_PREFIX,
    MOUNTED_CONFIG,
    OLD_USERS,
    PREFIX,
    USERS,
    environment_properties,
)
from blumfeld.launch.container.mounted import BITNAMI_CONFIG, copied_path, mounted_config

INIT_SCRIPTS: Final = "/docker-entrypoint-initdb.d"
_ADDRESSES: Final = ("listeners", "advertised.listeners")
_PROTOCOLS: Final = "listener.security.protocol.map"


class Inputs(NamedTuple):
    """The configuration inputs that were read from files and environment variables.

    Attributes:
        environment: The variables, with image-specific ones replaced by the `KAFKA_*` variables they stand for.
        file: The name and content of the properties file.
        layers: Properties derived from JAAS files and Bitnami's SASL user variables. Explicit properties override them.
        original: The unchanged variables, for the env config provider.
    """

    environment: Mapping[str, str]
    file: tuple[str, bytes] | None
    layers: list[Layer]
    original: Mapping[str, str]

    def expand(self, layers: Sequence[Layer]) -> Sequence[Layer]:
        """Resolve config provider placeholders, and map paths in Bitnami's config directory to mounted files.

        Raises ConfigError.
        """
        resolved = with_placeholders_resolved(layers, self.original)
        return [_with_copied_paths(layer, self.environment) for layer in resolved]

    def check(self, config: Config) -> None:
        """Raise ConfigError if the environment requests a security setting that a node with `config` would ignore.

        Such settings come from the environment variables of other Kafka images, including Java options in `KAFKA_OPTS`.
        """
        if ALLOW_PLAINTEXT in self.environment or any(name in self.environment for name in JAVA_OPTIONS):
            from blumfeld.launch.container.variable_checks import check_variables

            check_variables(config, self.environment)


def read_inputs(config_file: str | None, settings: Sequence[str], original: Mapping[str, str]) -> Inputs:
    """Read the properties file, environment variables and mounted files that configure a node.

    Args:
        config_file: The properties file named on the command line, or None to look for a mounted one.
        settings: The `name=value` texts of `--set`.
        original: The environment of the process.

    Raises:
        ConfigError: An input is invalid, or two inputs contradict each other.
        OSError: A named or mounted file cannot be read.
    """
    environment = _with_file_variables(original)
    if any("\\" in value for name, value in environment.items() if name.startswith(PREFIX)):
        from blumfeld.launch.container.variable_escapes import with_escapes_applied

        environment = with_escapes_applied(environment)
    path = config_file or mounted_config(environment)
    file = None if path is None else _read(path)
    from_file = {} if file is None else parse_properties(file[1], file[0])
    from_variables = environment_properties(environment)
    is_container = bool(environment.get(MOUNTED_CONFIG))
    if config_file is None and (path is not None or is_container):
        from blumfeld.launch.container.variable_checks import check_mounted_file, check_unread_files

        if path is None:
            check_unread_files()
        else:
            check_mounted_file(path, from_file, environment)
    explicit = [
        Layer(path or "", from_file),
        Layer("environment", from_variables),
        Layer("--set", parse_settings(settings)),
    ]
    given = {
        name: text
        for layer in with_placeholders_resolved(explicit, original)
        for name, text in layer.properties.items()
    }
    if any("SSL" in str(given.get(name, "")).upper() for name in (*_ADDRESSES, _PROTOCOLS)):
        from blumfeld.launch.container.mounted_keys import with_mounted_keys

        environment = with_mounted_keys(environment, from_file)
    layers = _sasl_layers(environment, given)
    if is_container and os.path.isdir(INIT_SCRIPTS):
        warning = f"The scripts in {INIT_SCRIPTS} are not run, so any settings, users or ACLs in them are not applied"
        layers.append(Layer(IMAGE, {}, warnings=(warning,)))
    return Inputs(environment, file, layers, original)


def _read(path: str) -> tuple[str, bytes]:
    from blumfeld.launch.text_files import read_text_file

    return path, read_text_file(path).encode()


def _with_file_variables(environment: Mapping[str, str]) -> Mapping[str, str]:
    """Return the environment with each Bitnami `NAME_FILE` variable replaced by `NAME=<file content>`."""
    named = [name for name in FILE_VARIABLES if name in environment]
    if not named:
        return environment
    from blumfeld.launch.text_files import read_text_file

    replaced = dict(environment)
    for name in named:
        if path := replaced.pop(name):
            replaced[name.removesuffix("_FILE")] = read_text_file(path).rstrip("\n")
    return replaced


def _sasl_listeners(given: Mapping[str, str | list[str]]) -> list[str]:
    """Return the names of the SASL listeners that this node binds or connects to."""
    pairs = (pair.partition(":") for pair in split_list(str(given.get(_PROTOCOLS, "")).upper()))
    protocols = {name.strip(): protocol.strip() for name, _, protocol in pairs}
    addresses = ",".join(str(given.get(name, "")) for name in (*_ADDRESSES, "controller.listener.names"))
    if "listeners" not in given:  # the default listener, which the map may secure
        addresses += ",PLAINTEXT"
    names = dict.fromkeys(address.partition(":")[0].strip() for address in split_list(addresses.upper()))
    return [name for name in names if protocols.get(name, name).startswith("SASL_")]


def _sasl_layers(environment: Mapping[str, str], given: Mapping[str, str | list[str]]) -> list[Layer]:
    listeners = _sasl_listeners(given)
    uses_sasl = bool(listeners)
    jaas = None
    if uses_sasl or "java.security.auth" in environment.get("KAFKA_OPTS", ""):
        from blumfeld.launch.container.java_options import jaas_layer

        jaas = jaas_layer(environment, uses_sasl=uses_sasl)
    layers = [] if jaas is None else [jaas]
    is_bitnami = uses_sasl and any(name.startswith((LONG_PREFIX, *OLD_USERS)) for name in environment)
    if is_bitnami or any(environment.get(name) for name in USERS):
        from blumfeld.launch.container.mounted_users import bitnami_users_layer

        layers.append(bitnami_users_layer(environment, given, listeners, jaas))
    return layers


def with_placeholders_resolved(layers: Sequence[Layer], environment: Mapping[str, str]) -> Sequence[Layer]:
    """Replace the config provider placeholders, such as `${env:NAME}`, in each configuration source.

    Return the updated sources. Raises ConfigError.
    """
    if not any(name == PROVIDERS or "${" in text for layer in layers for name, text in layer.properties.items()):
        return layers
    from blumfeld.launch.settings.providers import resolve_layers

    return resolve_layers(layers, environment)


def _with_copied_paths(layer: Layer, environment: Mapping[str, str]) -> Layer:
    moved = {
        name: copied_path(text, environment)
        for name, text in layer.properties.items()
        if name.endswith("store.location") and isinstance(text, str) and text.startswith(BITNAMI_CONFIG)
    }
    return layer._replace(properties={**layer.properties, **moved}) if moved else layer
