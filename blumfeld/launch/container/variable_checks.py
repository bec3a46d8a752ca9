"""Startup checks for security settings that other Kafka images enforce but Blumfeld's image would ignore."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.config.listeners import parse_listeners
from blumfeld.config.options import AUTHORIZER_PROPERTIES, redact_value
from blumfeld.config.properties import parse_properties
from blumfeld.config.restrictions import POLICIES
from blumfeld.config.values import ConfigError, split_list
from blumfeld.config.variables import ALLOW_PLAINTEXT, environment_properties
from blumfeld.env.key_files import file_url_path
from blumfeld.launch.container.java_options import system_properties
from blumfeld.launch.container.mounted import bitnami_mount
from blumfeld.launch.text_files import read_text_file

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

_SECURITY: Final = ("ssl.", "sasl.", "listener.", "security.", "authorizer.", "principal.", *AUTHORIZER_PROPERTIES)
_SECURED: Final = ("SSL", "SASL_SSL", "SASL_PLAINTEXT")
_NEED_SECURED_LISTENER: Final = ("sasl.enabled.mechanisms", "ssl.keystore.location")
UNREAD_FILES: Final = (
    "/etc/kafka/docker/server.properties",
    "/etc/kafka/server.properties",
    "/etc/kafka/kraft/server.properties",
    "/opt/kafka/config/server.properties",
    "/opt/kafka/config/kraft/server.properties",
    "/bitnami/kafka/conf/server.properties",
)
"""The paths of properties files in other Kafka distributions, which this image does not read."""
_TLS_LIMITS: Final = {
    "jdk.tls.server.cipherSuites": "set ssl.cipher.suites instead",
    "jdk.tls.server.protocols": "set ssl.enabled.protocols instead",
    "jdk.tls.disabledAlgorithms": "set ssl.enabled.protocols and ssl.cipher.suites instead",
}
"""The Java system and security properties that make a TLS listener reject clients.

Each maps to the advice on what to use instead.
"""
_CERTIFICATE_LIMITS: Final = {
    "jdk.certpath.disabledAlgorithms": "OpenSSL's security level decides which certificates are too weak",
    "com.sun.net.ssl.checkRevocation": "certificate revocation is not checked",
    "ocsp.enable": "certificate revocation is not checked",
}
"""Java properties that restrict client certificates, each with the reason why it cannot be enforced."""


def check_variables(config: Config, environment: Mapping[str, str]) -> None:
    """Raise ConfigError if an environment variable requests a security setting that this node would ignore."""
    listeners = parse_listeners(config)
    endpoints = (*listeners.broker, *listeners.controller)
    allowed = environment.get(ALLOW_PLAINTEXT, "")
    if allowed.lower() in ("no", "false", "0") and all(end.security_protocol == "PLAINTEXT" for end in endpoints):
        reason = (
            "The variable forbids plaintext listeners, but every listener is PLAINTEXT. Configure a "
            "listener with SASL or TLS, or set the variable to yes"
        )
        raise ConfigError(ALLOW_PLAINTEXT, allowed, "environment", reason=reason)
    with_tls = [config.for_listener(end.name) for end in endpoints if end.security_protocol.endswith("SSL")]
    if not with_tls:
        return
    verifying = [own for own in with_tls if own.str("ssl.client.auth") != "none"]
    limits = _TLS_LIMITS | (_CERTIFICATE_LIMITS if verifying else {})
    defined = system_properties(environment)
    _check_limits(limits, defined, "Java options")
    named = defined.get("java.security.properties", "").removeprefix("=")
    path = file_url_path(named) or named
    if os.path.exists(path):
        _check_limits(limits, parse_properties(read_text_file(path).encode(), path), path)
    store = defined.get("javax.net.ssl.trustStore")
    if store and not all(own["ssl.truststore.location"] or own["ssl.truststore.certificates"] for own in verifying):
        reason = (
            "This Java setting is ignored, so the broker would trust every certificate authority in the system's "
            "trust store. Set ssl.truststore.location instead"
        )
        raise ConfigError("javax.net.ssl.trustStore", store, "Java options", reason=reason)


def _check_limits(limits: Mapping[str, str], defined: Mapping[str, str], origin: str) -> None:
    for name, alternative in limits.items():
        if defined.get(name, "").lower() not in ("", "false"):
            reason = f"Blumfeld cannot enforce this Java setting. Remove the setting; {alternative}"
            raise ConfigError(name, defined[name], origin, reason=reason)


def check_mounted_file(path: str, from_file: Mapping[str, str], environment: Mapping[str, str]) -> None:
    """Raise ConfigError if an environment variable would override a security setting from a mounted properties file.

    Only a file that is mounted at the path used by Bitnami's image is checked. That image ignores all variables when
    the file is mounted, so a Compose file may contain outdated variables. Blumfeld would apply those variables, which
    could disable security.
    """
    if os.path.dirname(path) != os.path.normpath(bitnami_mount(environment)) or not _restricts_access(from_file):
        return
    for name, value in environment_properties(environment).items():
        if name in from_file and _security_part(name, from_file[name]) != _security_part(name, str(value)):
            reason = (
                f"The variable would override a security setting in {path}. Bitnami's image ignores variables if that "
                "file exists, but Blumfeld applies them. Remove the variable, or give it the same value as in the "
                "file"
            )
            raise ConfigError(name, redact_value(name, str(value)), "environment", reason=reason)


def check_unread_files() -> None:
    """Check for mounted security settings that this image would ignore.

    Raise ConfigError if a properties file with security settings is mounted at a path that the image does not read.
    """
    for path in filter(os.path.isfile, UNREAD_FILES):
        if _restricts_access(parse_properties(read_text_file(path).encode(), path)):
            reason = (
                "The file has security settings, but it is not read at this path. Mount it at "
                "/mnt/shared/config/server.properties, or pass it with --config"
            )
            raise ConfigError("server.properties", path, "mounted file", reason=reason)


def _restricts_access(properties: Mapping[str, str]) -> bool:
    """Return whether a properties file has an authorizer, a policy, or a listener with SASL or TLS.

    An entry such as `SSL:SSL` in `listener.security.protocol.map` is not enough, because Apache Kafka's sample files
    list every protocol there.
    """
    if any(properties.get(name) for name in ("authorizer.class.name", *POLICIES)):
        return True
    pairs = (pair.partition(":") for pair in split_list(properties.get("listener.security.protocol.map", "").upper()))
    protocols = {name.strip(): protocol.strip() for name, _, protocol in pairs}
    addresses = ",".join(properties.get(name, "") for name in ("listeners", "advertised.listeners"))
    names = {address.partition(":")[0].strip() for address in split_list(addresses.upper())}
    if "listeners" not in properties:  # variables may bind the listeners that the map defines
        names |= protocols.keys() - _SECURED
    return any(protocols.get(name, name) in _SECURED for name in names) or any(
        properties.get(name) for name in _NEED_SECURED_LISTENER
    )


def _security_part(name: str, text: str) -> set[str]:
    """Return the parts of a broker property's value that affect security, so that two values can be compared.

    For `listeners`, these are the listener names. For a security property, they are all items of its comma-separated
    value. For any other property, the result is empty.
    """
    if name == "listeners":
        return {listener.partition(":")[0].upper() for listener in split_list(text)}
    return set(split_list(text)) if name.startswith(_SECURITY) else set()
