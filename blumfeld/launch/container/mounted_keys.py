"""Translation of the key store conventions of other Kafka images into `ssl.*` properties.

The Apache and Confluent images keep key stores and password files in `/etc/kafka/secrets`. The Bitnami image uses fixed
file names and a single password. Both conventions are converted to `KAFKA_SSL_*` variables. Explicitly set variables
take precedence.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping

from blumfeld.config.variables import variable_of
from blumfeld.launch.container.mounted import bitnami_mount, copied_path
from blumfeld.launch.text_files import read_text_file

SECRETS = "/etc/kafka/secrets"
CERTIFICATES = ("/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs")
_FILES = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "KAFKA_SSL_KEYSTORE_LOCATION",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "KAFKA_SSL_TRUSTSTORE_LOCATION",
}
_CREDENTIALS = {
    "KAFKA_SSL_KEY_CREDENTIALS": "KAFKA_SSL_KEY_PASSWORD",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": "KAFKA_SSL_KEYSTORE_PASSWORD",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "KAFKA_SSL_TRUSTSTORE_PASSWORD",
}
_TYPE, _PASSWORD = "KAFKA_TLS_TYPE", "KAFKA_CERTIFICATE_PASSWORD"
_AUTH, _TRUSTED = "KAFKA_TLS_CLIENT_AUTH", "KAFKA_TLS_TRUSTSTORE_FILE"
_IMAGE_VARIABLES = frozenset({*_FILES, *_CREDENTIALS, _TYPE, _PASSWORD, _AUTH, _TRUSTED, "KAFKA_CERTS_DIR"})


def with_mounted_keys(environment: Mapping[str, str], from_file: Collection[str] = ()) -> Mapping[str, str]:
    """Return the environment with image-specific TLS variables translated to `KAFKA_SSL_*` variables.

    Args:
        environment: The variables of the process.
        from_file: The names of the properties in the properties file. Bitnami's defaults do not override them.

    Raises:
        OSError: A named file cannot be read.
    """
    in_file = {variable_of(name) for name in from_file}
    has_own_store = any(name.endswith(("ssl.keystore.location", "ssl.keystore.key")) for name in from_file)
    names_tls = any("SSL" in value.upper() for name, value in environment.items() if "LISTENER" in name)
    found = dict(_bitnami_variables(environment)) if names_tls or not has_own_store else {}
    if not found:
        found = dict(_bitnami_trust_store(environment))
    found = {name: value for name, value in found.items() if name not in in_file}
    if environment.get(_AUTH):
        found["KAFKA_SSL_CLIENT_AUTH"] = environment[_AUTH]
    found |= _apache_variables(environment)
    return {**found, **{name: value for name, value in environment.items() if name not in _IMAGE_VARIABLES}}


def _apache_variables(environment: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    for name, variable in _FILES.items():
        if environment.get(name):
            yield variable, os.path.join(SECRETS, environment[name])
    for name, variable in _CREDENTIALS.items():
        if environment.get(name):
            yield variable, read_text_file(os.path.join(SECRETS, environment[name])).rstrip("\n")


def _bitnami_trust_store(environment: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Convert Bitnami's KAFKA_TLS_TRUSTSTORE_FILE to `KAFKA_SSL_TRUSTSTORE_*` variables.

    This conversion applies when the key store is configured with ordinary `ssl.*` properties.
    """
    if not environment.get(_TRUSTED):
        return
    kind = (environment.get(_TYPE) or "JKS").upper()
    yield "KAFKA_SSL_TRUSTSTORE_TYPE", kind
    yield "KAFKA_SSL_TRUSTSTORE_LOCATION", environment[_TRUSTED]
    if kind != "PEM" and environment.get(_PASSWORD):
        yield "KAFKA_SSL_TRUSTSTORE_PASSWORD", environment[_PASSWORD]


def _bitnami_variables(environment: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    kind = (environment.get(_TYPE) or "JKS").upper()
    suffix = "pem" if kind == "PEM" else "jks"
    directories = (*CERTIFICATES, f"{bitnami_mount(environment)}/certs")
    directory = next(
        (directory for directory in directories if os.path.exists(f"{directory}/kafka.keystore.{suffix}")), None
    )
    if directory is None:
        return
    trusted = copied_path(environment.get(_TRUSTED, ""), environment) or f"{directory}/kafka.truststore.{suffix}"
    yield "KAFKA_SSL_CLIENT_AUTH", "required"
    yield "KAFKA_SSL_KEYSTORE_TYPE", kind
    yield "KAFKA_SSL_TRUSTSTORE_TYPE", kind
    password = environment.get(_PASSWORD)
    if password:
        yield "KAFKA_SSL_KEY_PASSWORD", password
    if kind == "PEM":
        yield "KAFKA_SSL_KEYSTORE_KEY", read_text_file(f"{directory}/kafka.keystore.key")
        yield "KAFKA_SSL_KEYSTORE_CERTIFICATE_CHAIN", read_text_file(f"{directory}/kafka.keystore.pem")
        yield "KAFKA_SSL_TRUSTSTORE_CERTIFICATES", read_text_file(trusted)
        return
    yield "KAFKA_SSL_KEYSTORE_LOCATION", f"{directory}/kafka.keystore.jks"
    yield "KAFKA_SSL_TRUSTSTORE_LOCATION", trusted
    if password:
        yield "KAFKA_SSL_KEYSTORE_PASSWORD", password
        yield "KAFKA_SSL_TRUSTSTORE_PASSWORD", password
