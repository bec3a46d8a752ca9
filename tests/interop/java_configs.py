"""Parses and validates configurations with Java and Apache Kafka, in one long-lived JVM."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping

from tests.interop.java_program import JavaProgram


class JavaConfigs:
    """A client for `java/Configs.java`."""

    def __init__(self) -> None:
        self._program = JavaProgram("Configs.java")
        self.close = self._program.close

    def read(self, content: bytes) -> dict[str, str] | str:
        """Return the properties that `java.util.Properties` parses from `content`, or its error message."""
        return self._program.ask("file", b64encode(content).decode())  # type: ignore[no-any-return]

    def validation_error(self, broker: Mapping[str, str], topic: Mapping[str, str] | None = None) -> str | None:
        """Return Apache Kafka's error for the broker config, or for the topic config if given. None means valid."""
        request = ["broker", dict(broker)] if topic is None else ["topic", dict(broker), dict(topic)]
        response = self._program.ask(*request)
        return None if response is None else str(response)
