"""The state that all clients of one cluster share, including the copies that `Kafka.with_timeout` returns."""

from __future__ import annotations

from collections.abc import Callable


class Scope:
    """The conditions under which the current test's reads, waits and assertions run.

    Attributes:
        checks: The functions that every wait and assertion calls. One raises an error if the test cannot pass any more.
    """

    def __init__(self) -> None:
        self.checks: list[Callable[[], None]] = []
