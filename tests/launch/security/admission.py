"""Resolve a broker's configuration as `blumfeld up` does, and try clients against it without starting a process."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config
from blumfeld.config.restrictions import bound_endpoints
from blumfeld.config.unsupported import config_warnings
from blumfeld.config.variables import variable_of
from blumfeld.env.environment import Env
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.security.sasl.exchange import AuthenticationError
from blumfeld.security.sasl.mechanisms import serve_mechanisms
from blumfeld.security.tls.credentials import Credentials

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
JAAS = "listener.name.client.plain.sasl.jaas.config"


def node(protocol: str, ports: tuple[int, int] = (39511, 39512)) -> dict[str, str]:
    """Return the properties of a combined node whose CLIENT listener uses `protocol`."""
    return {
        "process.roles": "broker,controller",
        "node.id": "1",
        "controller.quorum.voters": f"1@127.0.0.1:{ports[1]}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"CLIENT://127.0.0.1:{ports[0]},CONTROLLER://127.0.0.1:{ports[1]}",
        "listener.security.protocol.map": f"CLIENT:{protocol},CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "CLIENT",
    }


def variables(properties: Mapping[str, str], prefix: str = "KAFKA_") -> dict[str, str]:
    return {prefix + variable_of(name).removeprefix("KAFKA_"): text for name, text in properties.items()}


def write_properties(path: Path, properties: Mapping[str, str]) -> str:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{name}={text}\n" for name, text in properties.items()))
    return str(path)


def started(environment: Mapping[str, str], file: str | None = None) -> Config:
    """Return the configuration after running all start-up checks, including each listener's. Raises ConfigError."""
    config = resolve(StartOptions(config_file=file), environment, dry=True).config
    for endpoint in bound_endpoints(config):
        if endpoint.security_protocol.startswith("SASL_"):
            serve_mechanisms(endpoint.name, config, Env.real(), SecurityImage)
        if endpoint.security_protocol.endswith("SSL"):
            Credentials(config, endpoint.name, is_sasl=endpoint.security_protocol == "SASL_SSL")
    return config


def warnings_of(config: Config) -> list[str]:
    return [*config.warnings, *config_warnings(config)]


def accepts_password(config: Config, user: str, password: str, listener: str = "CLIENT") -> bool:
    server = serve_mechanisms(listener, config, Env.real(), SecurityImage)["PLAIN"]()
    try:
        server.step(f"\0{user}\0{password}".encode())
    except AuthenticationError:
        return False
    return True


def principal_by_tls(config: Config, key_file: str | None, listener: str = "CLIENT") -> str | None:
    """Run a TLS handshake with the client certificate in a PEM file. Return the user, or None if it is rejected."""
    protocol = next(end.security_protocol for end in bound_endpoints(config) if end.name == listener)
    credentials = Credentials(config, listener, is_sasl=protocol == "SASL_SSL")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if key_file is not None:
        context.load_cert_chain(key_file)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server)
    server = credentials.context.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(4):
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        try:
            server.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError:
            return None
        return (
            ""
            if credentials.principal_mapper is None
            else credentials.principal_mapper.from_certificate(server.getpeercert(binary_form=True)).name
        )
    raise AssertionError("the handshake did not finish")
