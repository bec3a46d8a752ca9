"""What clients of a test are given: bootstrap servers and, where a cluster wants to know who they are, how to get in.

    KafkaProducer(**clients.kafka_python)
    Producer(clients.confluent)
    AIOKafkaProducer(**clients.aiokafka)

Owns the names that each library has for the same things. A library's own objects are made when they are asked for.
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from blumfeld.testing import arguments

if TYPE_CHECKING:
    from blumfeld.launch.security.cluster_security import Guard
    from blumfeld.testing.arguments import Seconds


class Clients:
    """Settings for clients of one cluster, as dictionaries of their own that may be added to."""

    def __init__(self, bootstrap_servers: str, guard: Guard | None = None) -> None:
        self.bootstrap_servers = bootstrap_servers
        self._guard = guard
        self._files = {} if guard is None else guard.client_files

    def __repr__(self) -> str:
        return f"Clients({self.bootstrap_servers!r})"

    @property
    def java(self) -> dict[str, str]:
        """For Java's clients, and for files of Apache Kafka's commands."""
        return {"bootstrap.servers": self.bootstrap_servers, **self._read("java")}

    @property
    def confluent(self) -> dict[str, Any]:
        """For confluent-kafka, and whatever else is made of librdkafka."""
        return {"bootstrap.servers": self.bootstrap_servers, **self._read("librdkafka", is_java=False)}

    @property
    def kafka_python(self) -> dict[str, Any]:
        """For kafka-python."""
        found = runpy.run_path(self._files["python"])["SETTINGS"] if self._files else {}
        return {"bootstrap_servers": self.bootstrap_servers, **found}

    @property
    def aiokafka(self) -> dict[str, Any]:
        """For aiokafka."""
        found = self.kafka_python
        authority = found.pop("ssl_cafile", None)
        if authority is not None:
            from ssl import create_default_context

            found["ssl_context"] = create_default_context(cafile=authority)
        tokens = found.get("sasl_oauth_token_provider")
        if tokens is not None:
            found["sasl_oauth_token_provider"] = _async_tokens(tokens.token)
        return found

    def token(self, name: str, *, expires: Seconds = 3600, scopes: Sequence[str] = ()) -> str:
        """A bearer token that lets in `name`, for a cluster with `sasl="OAUTHBEARER"`."""
        from blumfeld.launch.security.token_issuer import KEY_FILE, sign

        key = None if self._guard is None else self._guard.kept(KEY_FILE)
        if key is None:
            raise RuntimeError('this cluster takes no tokens: it needs sasl="OAUTHBEARER"')
        return sign(key, name, lifetime_s=arguments.seconds("expires", expires), scopes=scopes)

    @property
    def security(self) -> Mapping[str, str] | None:
        """For `blumfeld.testing.Kafka`."""
        return self._read("java") or None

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
    """What aiokafka asks for tokens, made of what kafka-python asks."""
    import asyncio

    from aiokafka.abc import AbstractTokenProvider  # type: ignore[import-untyped]

    class Tokens(AbstractTokenProvider):  # type: ignore[misc]  # aiokafka says no types
        async def token(self) -> str:
            return await asyncio.to_thread(get)

    return Tokens()
