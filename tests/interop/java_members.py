"""Runs the members of a consumer group with the Java client."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tests.helpers.waiting import wait_until
from tests.interop.java_program import JavaProgram


class JavaMembers:
    """The Java members of one group, hosted by `java/GroupMembers.java`."""

    def __init__(self, servers: str, group: str) -> None:
        self._program = JavaProgram("GroupMembers.java")
        self._where = (servers, group)
        self.close = self._program.close

    def join(self, name: str, protocol: str, topic: str) -> None:
        self._program.ask("join", *self._where, name, protocol, topic)

    def leave(self, name: str) -> None:
        self._program.ask("leave", name)

    @property
    def received(self) -> int:
        return int(self._program.ask("received"))

    @property
    def failures(self) -> list[str]:
        return list(self._program.ask("failed"))

    def wait(self, condition: Callable[[dict[str, list[str]]], bool], what: str) -> None:
        owned = partial(self._program.ask, "owned")
        wait_until(lambda: condition(owned()), what, interval_s=0.05, details=lambda: f"{owned()} {self.failures}")


def shared(topic: str, partitions: int) -> Callable[[dict[str, list[str]]], bool]:
    """Return a predicate that holds when every partition has one owner and every member has partitions."""

    def is_shared(owned: dict[str, list[str]]) -> bool:
        everything = sorted(p for own in owned.values() for p in own)
        return everything == [f"{topic}-{p}" for p in range(partitions)] and all(owned.values())

    return is_shared
