"""Runs any number of Java share consumers in one JVM."""

from __future__ import annotations

import itertools
import json
import subprocess
import threading
from concurrent.futures import Future
from typing import Any, NamedTuple

from tests.interop.java import program_command, require_java
from tests.interop.java_program import PROGRAMS

TIMEOUT_S = 90


class DeliveredRecord(NamedTuple):
    """A record delivered to a share consumer."""

    value: str
    partition: int
    offset: int
    deliveries: int


class JavaShares:
    """The JVM that hosts the share consumers."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            program_command(require_java(), PROGRAMS / "Shares.java"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self._writing = threading.Lock()
        self._ids = itertools.count()
        self._members = itertools.count()
        self._waiting: dict[int, Future[Any]] = {}
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def member(self, servers: str, group: str, *topics: str, **settings: object) -> JavaShareConsumer:
        """Start a share group member. Underscores in setting names stand for dots."""
        member = JavaShareConsumer(self, next(self._members))
        member.ask("open", servers, group, topics, {name.replace("_", "."): str(v) for name, v in settings.items()})
        return member

    def send(self, member: int, command: str, *arguments: Any) -> Future[Any]:
        """Send a command to a member and return a future for the result."""
        number = next(self._ids)
        response = self._waiting[number] = Future()
        assert self._process.stdin is not None
        with self._writing:  # members run in threads, and two requests on one line would end the Java program's loop
            print(json.dumps([number, command, member, *arguments]), file=self._process.stdin, flush=True)
        return response

    def close(self) -> None:
        """Kill the JVM without closing its members."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.kill()
        self._process.wait()
        self._reader.join()
        self._process.stdin.close()
        self._process.stdout.close()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            if line.startswith("{"):
                response = json.loads(line)
                waiting = self._waiting.pop(response["id"])
                if "failed" in response:
                    waiting.set_exception(AssertionError(response["failed"]))
                else:
                    waiting.set_result(response["answer"])
        for waiting in self._waiting.values():
            waiting.set_exception(AssertionError("the Java process exited"))


class JavaShareConsumer:
    """A `KafkaShareConsumer` in the JVM."""

    def __init__(self, java: JavaShares, number: int) -> None:
        self._java = java
        self._number = number

    def ask(self, command: str, *arguments: Any) -> Any:
        return self._java.send(self._number, command, *arguments).result(TIMEOUT_S)

    def poll(self, timeout_ms: int = 500) -> list[DeliveredRecord]:
        """Poll once. In implicit acknowledgement mode, this accepts the records of the previous poll."""
        return [DeliveredRecord(*record) for record in self.ask("poll", timeout_ms)]

    def acknowledge(self, kind: str, *values: str) -> None:
        """Acknowledge the records with these values as ACCEPT, RELEASE, REJECT or RENEW."""
        self.ask("acknowledge", kind, *values)

    def commit(self) -> dict[str, str]:
        """Commit the acknowledgements and return the errors by partition."""
        errors: dict[str, str] = self.ask("commit")
        return errors

    def acknowledgement_errors(self) -> list[str]:
        """Return the errors passed to the acknowledgement callback since the last call."""
        acknowledgement_errors: list[str] = self.ask("refused")
        return acknowledgement_errors

    def close(self) -> None:
        self.ask("close")
