"""Client properties files, as given to `--command-config`.

A file written for a Java client or for librdkafka is accepted as it is. Only the cluster's address and the security
settings are used; producer and consumer settings are ignored.

Invariant: a security setting that affects the connection is applied, or the file is rejected.
Every client command imports this module, so the parsers are imported only when there is a file.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

from blumfeld.env.environment import Env
from blumfeld.security.client_security import PLAINTEXT_SECURITY, ClientSecurity, client_security_from_properties

TOKEN_VARIABLE: Final = "BLUMFELD_TOKEN"  # noqa: S105  a variable name, not a secret
_PROTOCOL: Final = "security.protocol"
_JAAS: Final = "sasl.jaas.config"
_JAAS_SECTION: Final = "KafkaClient"
_VERIFY: Final = "enable.ssl.certificate.verification"
_SECURITY_PREFIXES: Final = ("security.", "ssl.", "sasl.", "blumfeld.")
_TLS_STORES: Final = (
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.keystore.location",
    "ssl.keystore.key",
)
_UNSUPPORTED_FOR_TLS: Final = (
    "security.providers",
    "ssl.provider",
    "ssl.providers",
    "ssl.crl.location",
    "ssl.curves.list",
    "ssl.sigalgs.list",
    "ssl.engine.location",
)
_UNSUPPORTED_FOR_OAUTH: Final = (
    "https.ca.location",
    "https.ca.pem",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.pem",
)
_SASL_CLASSES: Final = (
    "sasl.login.class",
    "sasl.login.callback.handler.class",
    "sasl.client.callback.handler.class",
    "sasl.oauthbearer.jwt.retriever.class",
)


def read_client_config(path: str) -> dict[str, str]:
    """Read a client properties file and resolve its config providers. Raises ValueError."""
    from blumfeld.cli.common.librdkafka_config import parse_librdkafka_file, to_java_names
    from blumfeld.config.properties import parse_properties
    from blumfeld.launch.settings.providers import resolve_providers
    from blumfeld.launch.text_files import read_text_file

    try:
        text = read_text_file(path)
    except OSError as error:
        raise ValueError(f"{path}: {error.strerror}") from error
    properties = parse_librdkafka_file(text) or parse_properties(text.encode(), path)
    return to_java_names(resolve_providers(properties, os.environ, path), path)


def bootstrap_servers_in(properties: Mapping[str, str], path: str | None) -> str | None:
    """Return `bootstrap.servers` from the client properties, or None if it is not set.

    Raises:
        ValueError: `bootstrap.servers` is empty, or only `bootstrap.controllers` is set.
    """
    servers = properties.get("bootstrap.servers")
    if servers is None and "bootstrap.controllers" in properties:
        raise ValueError(f"{path}: bootstrap.controllers is not supported. Set bootstrap.servers instead.")
    if servers is not None and not servers.strip(", \t"):
        raise ValueError(f"{path}: bootstrap.servers is empty. Set it to HOST:PORT, or remove it.")
    return servers and servers.strip()


def is_generated(path: str | None) -> bool:
    """Return whether `blumfeld up` wrote a client file. Any other address takes precedence over the one in it.

    Scripts use such a file for its credentials, also with another address of the cluster, such as a proxy's.
    """
    if path is None:
        return False
    from blumfeld.node.cluster_security import JAVA, LIBRDKAFKA, NODE_FILE

    directory, name = os.path.split(os.path.realpath(path))
    return name in (JAVA, LIBRDKAFKA) and os.path.exists(os.path.join(directory, NODE_FILE))


def build_client_security(properties: Mapping[str, str], path: str | None) -> ClientSecurity:
    """Build the TLS and SASL settings from a client file, `$BLUMFELD_TOKEN` and the JAAS file of `$KAFKA_OPTS`.

    Raises:
        ValueError: A security setting is invalid or cannot be applied.
    """
    token = os.environ.get(TOKEN_VARIABLE)
    if path is None and not token:
        return PLAINTEXT_SECURITY
    origin = path or f"${TOKEN_VARIABLE}"
    # Keep only security settings. Client values can be invalid for a broker, such as `compression.type=none`.
    settings = {name: value for name, value in properties.items() if name.startswith(_SECURITY_PREFIXES)}
    if token:
        token_settings = {_PROTOCOL: "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "blumfeld.oauth.token": token}
        settings = token_settings | settings
    _check_supported({**properties, **settings}, origin, is_protocol_given=_PROTOCOL in properties)
    if settings.get("ssl.protocol", "").strip().upper() in ("SSL", "DEFAULT"):  # Java's aliases for TLS
        settings["ssl.protocol"] = "TLS"
    uses_sasl = settings.get(_PROTOCOL, "").strip().upper().startswith("SASL_")
    if uses_sasl and not token and not settings.get(_JAAS, "").strip():
        settings |= _credentials_from_jaas_file()
    access = client_security_from_properties(settings, origin, Env.real())
    if access.tls is not None and not _verifies_certificates(properties, origin):
        import ssl

        access.tls.check_hostname = False
        access.tls.verify_mode = ssl.CERT_NONE
    return access


def _credentials_from_jaas_file() -> dict[str, str]:
    from blumfeld.launch.container.java_options import jaas_file, jaas_sections

    path = jaas_file(os.environ)
    if path is None:
        return {}
    try:
        sections = jaas_sections(path, _JAAS_SECTION, os.environ)
    except (OSError, ValueError) as error:
        cause = error.strerror if isinstance(error, OSError) else error
        raise ValueError(f"cannot use the JAAS file {path} from KAFKA_OPTS: {cause}") from error
    return {_JAAS: sections[_JAAS_SECTION]} if _JAAS_SECTION in sections else {}


def _check_supported(properties: Mapping[str, str], origin: str, *, is_protocol_given: bool) -> None:
    given = {name: value.strip() for name, value in properties.items() if value.strip()}
    protocol = given.get(_PROTOCOL, "").upper()
    if not is_protocol_given and any(name in given for name in _TLS_STORES):
        raise ValueError(
            f"{origin}: certificates are configured, but the connection would not be encrypted because {_PROTOCOL} is"
            " not set. Set it to SSL or SASL_SSL."
        )
    unsupported = [*_UNSUPPORTED_FOR_TLS] if protocol.endswith("SSL") else []
    if protocol.startswith("SASL_") and "blumfeld.oauth.token" not in given:
        unsupported += [name for name in _SASL_CLASSES if not given.get(name, "").startswith("org.apache.kafka.")]
        if given.get("sasl.mechanism") == "OAUTHBEARER":
            unsupported += _UNSUPPORTED_FOR_OAUTH
    for name in unsupported:
        if name in given:
            raise ValueError(
                f"{origin}: this client cannot apply the security setting {name}. Remove it from the file."
            )


def _verifies_certificates(properties: Mapping[str, str], origin: str) -> bool:
    value = properties.get(_VERIFY, "true").strip().lower()
    if value not in ("true", "t", "1", "false", "f", "0"):
        raise ValueError(f"{origin}: {_VERIFY} must be true or false.")
    return value in ("true", "t", "1")
