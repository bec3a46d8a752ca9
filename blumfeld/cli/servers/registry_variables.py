"""The `SCHEMA_REGISTRY_*` environment variables of Confluent's image.

Invariant: a variable that restricts access is enforced, or the start is refused.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from blumfeld.registry.model import COMPATIBILITY_LEVELS, MAX_INT

if TYPE_CHECKING:
    from ssl import SSLContext

PREFIX: Final = "SCHEMA_REGISTRY_"
_CLIENT_SECURITY: Final = ("KAFKASTORE_SECURITY_", "KAFKASTORE_SSL_", "KAFKASTORE_SASL_")
_UNENFORCEABLE: Final = (
    "AUTHENTICATION_ROLES",
    "AUTHENTICATION_SKIP_PATHS",
    "REST_SERVLET_INITIALIZOR_CLASSES",
    "RESOURCE_EXTENSION_CLASS",
    "SCHEMA_REGISTRY_RESOURCE_EXTENSION_CLASS",
    "CONFLUENT_SCHEMA_REGISTRY_AUTHORIZER_CLASS",
)
_WITHOUT_EFFECT: Final = (
    *("URL", "BASIC_AUTH_", "CA_FILE", "CERT_FILE"),
    *("DEBUG", "LOG4J_", "HEAP_OPTS", "JMX_", "JVM_", "OPTS", "CUB_"),
    *("PORT", "SERVICE_"),
)
"""The prefixes of environment variables that are ignored without a warning.

These variables configure clients or a JVM, or are set by Kubernetes.
"""


class Listener(NamedTuple):
    """The address that the registry listens on."""

    host: str
    port: int
    has_tls: bool


class Variables:
    """A reader for the `SCHEMA_REGISTRY_*` environment variables that tracks which ones were used.

    Methods take variable names without the prefix, and raise ValueError for invalid values.
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._values = {
            name.removeprefix(PREFIX): value.strip()
            for name, value in environment.items()
            if name.startswith(PREFIX) and value.strip()
        }
        self._read: set[str] = set()

    def text(self, name: str, default: str = "") -> str:
        """Return the value of the variable `SCHEMA_REGISTRY_<name>`, or `default` if it is unset."""
        self._read.add(name)
        return self._values.get(name, default)

    def choice(self, name: str, allowed: Sequence[str], default: str) -> str:
        """Return the value of an environment variable, which must be one of `allowed`, ignoring case."""
        value = self.text(name, default).upper()
        if value not in allowed:
            raise ValueError(f"{PREFIX}{name}={self.text(name)} is invalid. Use one of {', '.join(allowed)}.")
        return value

    def flag(self, name: str, *, default: bool) -> bool:
        """Return the value of an environment variable as a boolean."""
        return self.choice(name, ("TRUE", "FALSE"), str(default)) == "TRUE"

    def positive_integer(self, name: str, default: int) -> int:
        """Return the value of an environment variable as an integer, which must be at least 1."""
        value = self.text(name, str(default))
        if not (value.isascii() and value.isdecimal() and 0 < int(value) <= MAX_INT):
            raise ValueError(f"{PREFIX}{name}={value} is invalid. Use a positive integer.")
        return int(value)

    def compatibility_level(self) -> str:
        """Return the default schema compatibility level from the environment, or BACKWARD if it is unset."""
        older = self.choice("AVRO_COMPATIBILITY_LEVEL", COMPATIBILITY_LEVELS, "BACKWARD")
        return self.choice("SCHEMA_COMPATIBILITY_LEVEL", COMPATIBILITY_LEVELS, older)

    def listener(self) -> Listener | None:
        """Parse `SCHEMA_REGISTRY_LISTENERS` into a listener, or return None if it is unset."""
        value = self.text("LISTENERS")
        if not value:
            return None
        invalid = ValueError(f"{PREFIX}LISTENERS={value} is invalid. Use one http://HOST:PORT or https://HOST:PORT.")
        try:
            url = urlsplit(value)
            port = url.port
        except ValueError:
            raise invalid from None
        if "," in value or url.scheme not in ("http", "https") or port is None:
            raise invalid
        return Listener(url.hostname or "0.0.0.0", port, url.scheme == "https")  # noqa: S104  an empty host means all

    def client_properties(self) -> dict[str, str]:
        """Return the TLS and SASL properties for the connection to Kafka."""
        names = [name for name in self._values if name.startswith(_CLIENT_SECURITY)]
        return {_property_name(name.removeprefix("KAFKASTORE_")): self.text(name) for name in names}

    def tls_properties(self) -> dict[str, str]:
        """Return the `SCHEMA_REGISTRY_SSL_*` variables, converted to the equivalent `ssl.*` broker properties."""
        legacy = "REQUIRED" if self.flag("SSL_CLIENT_AUTH", default=False) else "NONE"
        client_auth = self.choice("SSL_CLIENT_AUTHENTICATION", ("NONE", "REQUESTED", "REQUIRED"), legacy)
        names = [name for name in self._values if name.startswith("SSL_") and not name.startswith("SSL_CLIENT_AUTH")]
        properties = {_property_name(name): self.text(name) for name in names}
        return properties if client_auth == "NONE" else properties | {"ssl.client.auth": client_auth.lower()}

    def check_access_control(self, *, has_password: bool) -> None:
        """Raise ValueError if a variable asks for access control that the registry would not enforce."""
        self.text("AUTHENTICATION_REALM")
        if self.choice("AUTHENTICATION_METHOD", ("NONE", "BASIC"), "NONE") == "BASIC" and not has_password:
            raise ValueError(
                f"{PREFIX}AUTHENTICATION_METHOD is BASIC, but JAAS realms are not supported. Set"
                " $BLUMFELD_REGISTRY_USER and $BLUMFELD_REGISTRY_PASSWORD."
            )
        for name in _UNENFORCEABLE:
            if self.text(name) not in ("", "*", "**"):
                raise ValueError(
                    f"The registry does not support the security setting {PREFIX}{name}. Remove the variable to start "
                    "without that setting."
                )

    def unused(self) -> list[str]:
        """Return the names of the `SCHEMA_REGISTRY_*` variables that are set but were never read.

        Variables in `_WITHOUT_EFFECT` are left out, because they need no warning.
        """
        return sorted(
            PREFIX + name for name in self._values.keys() - self._read if not name.startswith(_WITHOUT_EFFECT)
        )


def _property_name(variable: str) -> str:
    return variable.lower().replace("_", ".")


def listener_context(properties: Mapping[str, str], origin: str) -> SSLContext:
    """Build the TLS context of the schema registry's HTTPS listener. Raises ValueError.

    `properties` holds the registry's TLS settings, under the `ssl.*` names that a broker would use.
    """
    import logging

    from blumfeld.config.kafka_config import Config, Layer
    from blumfeld.security.tls.contexts import require_key_store, server_context
    from blumfeld.security.tls.sha1_certificates import SHA1_WARNING, weak_digests

    config = Config([Layer(origin, dict(properties))])
    if config.unknown:
        raise ValueError(f"{origin}: the registry cannot apply the TLS setting {min(config.unknown)}. Remove it.")
    keys = require_key_store(config)
    context = server_context(config, keys)
    if "SHA-1" in weak_digests(keys.chain):
        logging.getLogger("blumfeld").warning("The certificate of the schema registry %s", SHA1_WARNING)
    return context
