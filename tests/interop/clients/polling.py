"""Base class for group members of synchronous clients, polled by a background thread."""

from __future__ import annotations

import threading
from abc import abstractmethod

from tests.interop.clients.interface import TIMEOUT_S, ConsumedRecord, Member


class PollingMember(Member):
    """A group member that makes all client calls on one thread. Subclasses implement the calls."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._received: list[ConsumedRecord] = []
        self._assignment: frozenset[tuple[str, int]] = frozenset()
        self._ending = False
        self._commit: str | None = None
        self._committed = threading.Event()
        self._failure: BaseException | None = None
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    @abstractmethod
    def open(self) -> None: ...

    @abstractmethod
    def poll(self) -> tuple[list[ConsumedRecord], frozenset[tuple[str, int]]]:
        """Poll for at most 50 ms and return the records and the current assignment."""

    @abstractmethod
    def commit_now(self, *, wait: bool) -> None: ...

    @abstractmethod
    def leave(self) -> None: ...

    def _run(self) -> None:
        try:
            self.open()
            while not self._ending:
                consumed, assignment = self.poll()
                with self._lock:
                    self._received += consumed
                    self._assignment = assignment
                if self._commit is not None:
                    self.commit_now(wait=self._commit == "sync")
                    self._commit = None
                    self._committed.set()
            self.leave()
        except BaseException as error:
            self._failure = error
            self._committed.set()

    def _check(self) -> None:
        if self._failure is not None:
            raise AssertionError(f"the group member failed: {self._failure!r}") from self._failure

    def assignment(self) -> frozenset[tuple[str, int]]:
        self._check()
        with self._lock:
            return self._assignment

    def received(self) -> list[ConsumedRecord]:
        self._check()
        with self._lock:
            return list(self._received)

    def commit(self, *, wait: bool) -> None:
        self._committed.clear()
        self._commit = "sync" if wait else "async"
        assert self._committed.wait(TIMEOUT_S), "timed out waiting for the commit"
        self._check()

    def close(self) -> None:
        self._ending = True
        self._thread.join(TIMEOUT_S)
        assert not self._thread.is_alive(), "timed out waiting for the group member to stop"
        self._check()
