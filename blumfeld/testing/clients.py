"""Connection settings for Kafka client libraries, including the TLS and SASL settings of a secured cluster.

Use them as `KafkaProducer(**clients.kafka_python)`, `Producer(clients.confluent)` or
`AIOKafkaProducer(**clients.aiokafka)`. Library-specific objects are created on access.
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from blumfeld.env.unpatched import real_files, wall_time
from blumfeld.testing.helpers import arguments
from blumfeld.testing.helpers.enums import accepts_enums

if TYPE_CHECKING:
    from blumfeld.node.cluster_security import ClusterSecurity
    from blumfeld.testing.helpers.arguments import Seconds


class Clients:
    """The settings that each client library needs to connect to one cluster.

    Get an instance from `Cluster.clients` or the `kafka_clients` fixture. Every property returns a new dictionary,
    which the test may modify.

    Args:
        bootstrap_servers: A comma-separated list of `host:port` addresses.
        guard: The cluster's security setup, or None for a plaintext cluster without authentication.
    """

    @accepts_enums
    def __init__(self, bootstrap_servers: str, guard: ClusterSecurity | None = None) -> None:
        self.bootstrap_servers = bootstrap_servers
        self._security = guard
        self._files = {} if guard is None else guard.client_files
        self._kit_time_s: Callable[[], float] = wall_time

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_kit_time_s": wall_time}  # a cluster cannot be pickled

    def __repr__(self) -> str:
        return f"Clients({self.bootstrap_servers!r})"

    @property
    def java(self) -> dict[str, str]:
        """The properties for Java clients and for the `--command-config` file of Apache Kafka's tools."""
        return {"bootstrap.servers": self.bootstrap_servers, **self._read("java")}

    @property
    def confluent(self) -> dict[str, Any]:
        """The configuration for confluent-kafka and other clients based on librdkafka."""
        return {"bootstrap.servers": self.bootstrap_servers, **self._read("librdkafka", is_java=False)}

    @property
    @real_files()
    def kafka_python(self) -> dict[str, Any]:
        """The keyword arguments for kafka-python clients."""
        found = runpy.run_path(self._files["python"])["SETTINGS"] if self._files else {}
        return {"bootstrap_servers": self.bootstrap_servers, **found}

    @property
    @real_files()
    def aiokafka(self) -> dict[str, Any]:
        """The keyword arguments for aiokafka clients."""
        found = self.kafka_python
        authority = found.pop("ssl_cafile", None)
        if authority is not None:
            from ssl import create_default_context

            found["ssl_context"] = create_default_context(cafile=authority)
            if "ssl_certfile" in found:
                found["ssl_context"].load_cert_chain(found.pop("ssl_certfile"), found.pop("ssl_keyfile"))
        tokens = found.get("sasl_oauth_token_provider")
        if tokens is not None:
            found["sasl_oauth_token_provider"] = _async_tokens(tokens.token)
        return found

    @real_files()
    @accepts_enums
    def token(self, name: str, *, expires: Seconds = 3600, scopes: str | Sequence[str] = ()) -> str:
        """Create a signed bearer token for a cluster that was started with `sasl="OAUTHBEARER"`.

        Args:
            name: The user that the token authenticates.
            expires: The token's lifetime on the brokers' clock, in seconds or as a timedelta.
            scopes: One OAuth scope to include, or several.

        Returns:
            The encoded token.

        Raises:
            RuntimeError: If the cluster does not use OAUTHBEARER.
        """
        from blumfeld.launch.security.token_issuer import KEY_FILE, sign

        key = None if self._security is None else self._security.read_saved(KEY_FILE)
        if key is None:
            raise RuntimeError('this cluster does not accept tokens: start it with sasl="OAUTHBEARER"')
        lifetime_s = arguments.seconds("expires", expires)
        return sign(key, name, lifetime_s=lifetime_s, scopes=arguments.names(scopes or ()), now_s=self._kit_time_s())

    @property
    def security(self) -> Mapping[str, str] | None:
        """The `security` argument for `Kafka`, or None if the cluster is not secured."""
        return self._read("java") or None

    @real_files()
    def _read(self, kind: str, *, is_java: bool = True) -> dict[str, str]:
        if not self._files:
            return {}
        from blumfeld.config.properties import parse_properties

        with open(self._files[kind], "rb") as file:
            content = file.read()
        if is_java:
            return parse_properties(content, self._files[kind])
        return dict(line.split("=", 1) for line in content.decode().splitlines() if "=" in line)


def _async_tokens(get: Callable[[], str]) -> Any:
    """Wrap a kafka-python token callback as an aiokafka token provider."""
    import asyncio

    from aiokafka.abc import AbstractTokenProvider  # type: ignore[import-untyped]

    class Tokens(AbstractTokenProvider):  # type: ignore[misc]  # aiokafka has no type hints
        async def token(self) -> str:
            return await asyncio.to_thread(get)

    return Tokens()
