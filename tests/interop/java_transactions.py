"""Runs any number of Java transactional producers and their consumers in one JVM."""

from __future__ import annotations

from typing import Any

from tests.interop.java_program import JavaProgram


class JavaTransactions:
    """A client for `java/Transactions.java`. A response has either the key "answer" or the key "fenced"."""

    def __init__(self) -> None:
        self._program = JavaProgram("Transactions.java")
        self.close = self._program.close

    def ask(self, *words: Any) -> dict[str, Any]:
        response: dict[str, Any] = self._program.ask(*words)
        assert "failed" not in response, response["failed"]
        return response
