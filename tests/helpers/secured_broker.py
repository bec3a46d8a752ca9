"""Provides a broker with a listener for every security protocol, and the matching credentials.

The user alice has the same password for every mechanism, and a bearer token. `PLAINTEXT` is open for test setup, `SSL`
does not require a client certificate, and `CONTROLLER` requires SASL authentication.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any, Final

from blumfeld.node.ports import free_port
from blumfeld.security.sasl.jaas import format_login_module
from blumfeld.testing import Cluster
from tests.helpers.certificates import Certificates
from tests.security.oauth.tokens import key_set, token

HOST: Final = "127.0.0.1"
USER, PASSWORD = "alice", "open sesame"
PASSWORD_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
MECHANISMS: Final = (*PASSWORD_MECHANISMS, "OAUTHBEARER")
LISTENERS: Final = ("PLAINTEXT", "SASL_PLAINTEXT", "SASL_SSL", "SSL")
_MODULES: Final = {"PLAIN": "plain.PlainLoginModule"}


def jaas(mechanism: str, **options: str) -> str:
    """Return the JAAS configuration of a password-based mechanism."""
    module = _MODULES.get(mechanism, "scram.ScramLoginModule")
    return format_login_module(f"org.apache.kafka.common.security.{module}", list(options.items()))


class SecuredBroker:
    """A secured, unstarted `cluster` and the `addresses` of its listeners by name."""

    def __init__(self, directory: Path, **config: Any) -> None:
        self.certificates = Certificates(directory)
        self.token = token("ec", at=time.time())
        keys = directory / "keys.json"
        keys.write_text(key_set("ec"))
        self.addresses = {name: f"{HOST}:{free_port(HOST)}" for name in (*LISTENERS, "CONTROLLER")}
        users = jaas("PLAIN", **{f"user_{USER}": PASSWORD})
        self.cluster = Cluster(
            config={
                "listeners": [f"{name}://{address}" for name, address in self.addresses.items()],
                "listener.security.protocol.map": ",".join(
                    [*(f"{name}:{name}" for name in LISTENERS), "CONTROLLER:SASL_PLAINTEXT"]
                ),
                "controller.listener.names": "CONTROLLER",
                "sasl.mechanism.controller.protocol": "PLAIN",
                "listener.name.controller.plain.sasl.jaas.config": jaas(
                    "PLAIN", username=USER, password=PASSWORD, **{f"user_{USER}": PASSWORD}
                ),
                "sasl.enabled.mechanisms": list(MECHANISMS),
                "listener.name.sasl_plaintext.plain.sasl.jaas.config": users,
                "listener.name.sasl_ssl.plain.sasl.jaas.config": users,
                "sasl.oauthbearer.jwks.endpoint.url": f"file://{keys}",
                "sasl.oauthbearer.expected.audience": "kafka",
                "blumfeld.create.users": "\n".join(
                    f"{mechanism}=[name={USER},password={PASSWORD}]" for mechanism in PASSWORD_MECHANISMS[1:]
                ),
                "connection.failed.authentication.delay.ms": 1,
                **self.certificates.server_properties(),
                **{name.replace("_", "."): value for name, value in config.items()},
            }
        )
