"""Runs processors that copy each record of one topic to another in transactions.

    python -m tests.robustness.transformers CLIENT SERVERS SOURCE TARGET PARTITIONS ABANDONED NAME:LIVES:TRANSACTIONS …

ABANDONED is the fraction of transactions that are left open. The process runs until it is killed or standard input
closes. Each processor prints one line per event:

    NAME took 0:12 0:13 2:5      a transaction begins with these input records (partition:offset)
    NAME committing 123.456      the commit is about to be requested (monotonic clock, in seconds)
    NAME committed, aborted      the result that the client received, if any
    NAME left open               the transaction is abandoned, and the processor takes a new transactional ID
    NAME setback why             an error occurred; the transaction is aborted or a new producer takes over
    NAME waits                   there is no input

A processor resumes from its group's committed offsets. `Transformer.java` does the same with the Java client.
"""

from __future__ import annotations

import os
import random
import sys
import threading
import time

from tests.robustness.transformers import value_of
from tests.robustness.transformers.clients import CLIENTS
from tests.robustness.transformers.source import Source

SIZES = (1, 1, 1, 2, 5)
"""The choices for the maximum number of records in a transaction."""
ABORTED = 0.15
REST_S = 0.05


class Transformer:
    """The consume-transform-produce loop, independent of the client library."""

    def __init__(
        self,
        client: str,
        servers: str,
        source: str,
        target: str,
        partitions: int,
        abandoned: float,
        name: str,
        lives: int,
        number: int,
    ) -> None:
        self._producer = CLIENTS[client](servers)
        self._source = Source(servers, name, source, partitions, marker_topic=target)
        self._name = name
        self._target = target
        self._partitions = partitions
        self._abandoned = abandoned
        self._lives = lives
        self._number = number
        self._rng = random.Random(f"{name} {number}")

    def _emit(self, what: str) -> None:
        """Print an event. A write this short is atomic."""
        os.write(1, f"{self._name} {what}\n".encode())

    def run(self) -> None:
        """Process records forever, and recreate the producer after an error."""
        while True:
            try:
                self._producer.open(f"{self._name}-{self._lives}")
                self._source.rewind()
                while self._transform():
                    pass
            except Exception as error:
                self._emit(f"setback {type(error).__name__}: {str(error)[:200]!r}")
                time.sleep(REST_S)
            self._producer.close()

    def _transform(self) -> bool:
        """Run one transaction, and return whether the producer is still usable."""
        taken = self._source.take(self._rng.choice(SIZES))
        if not taken:
            self._emit("waits")
            return True
        number, self._number = self._number, self._number + 1
        self._emit("took " + " ".join(f"{at}:{offset}" for at, offset in taken))
        outcome_roll = self._rng.random()
        try:
            self._producer.write(
                self._target,
                [(offset % self._partitions, value_of(self._name, number, at, offset)) for at, offset in taken],
            )
            self._producer.write_offsets(self._source, {at: offset + 1 for at, offset in taken})
            if outcome_roll < self._abandoned:
                self._emit("left open")
                self._lives += 1
                return False
            if outcome_roll >= self._abandoned + ABORTED:
                self._emit(f"committing {time.monotonic()}")
                self._producer.commit()
                self._emit("committed")
                return True
        except Exception as error:
            self._emit(f"setback {type(error).__name__}: {str(error)[:200]!r}")
        self._producer.abort()
        self._emit("aborted")
        self._source.rewind()
        return True


def _exit_on_stdin_close() -> None:
    """Exit when the parent process closes standard input."""
    while os.read(0, 1):
        pass
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=_exit_on_stdin_close, daemon=True).start()
    client, servers, source, target, partitions, abandoned, *transformers = sys.argv[1:]
    for name, lives, number in (known.split(":") for known in transformers):
        one = Transformer(
            client, servers, source, target, int(partitions), float(abandoned), name, int(lives), int(number)
        )
        threading.Thread(target=one.run, name=name).start()
