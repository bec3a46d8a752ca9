"""Warn of a tombstone that can miss its key, because clients hash keys differently."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.client.producer.partitioner import PARTITIONERS
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.cli.records.produce_options import ProduceOptions
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producing import Message

MAX_SHOWN_BYTES = 60


class TombstoneCheck:
    """The check of the tombstones that `blumfeld produce` places with its default hash. It warns at most once."""

    def __init__(self, cluster: ClusterClient, options: ProduceOptions) -> None:
        self._cluster = cluster
        self._topic = options.topic
        self._is_needed = options.partitioner is None
        self._partitions = 0

    async def check(self, message: Message) -> None:
        """Check a message that has no value."""
        key = message.key
        if not self._is_needed or key is None or message.partition is not None:
            return
        if not self._partitions:
            self._partitions = len((await self._cluster.topic(self._topic, create=True, leading=())).partitions)
        chosen = {name: each.partition_for(key, self._partitions) for name, each in PARTITIONERS.items()}
        if self._partitions == 1 or len(set(chosen.values())) == 1:
            return
        self._is_needed = False
        places = ", ".join(
            f"{'any partition' if index is None else f'partition {index}'} with {name} ({PARTITIONERS[name].clients})"
            for name, index in chosen.items()
        )
        warn(
            "a tombstone deletes a key only in its own partition, and the key "
            f"{key[:MAX_SHOWN_BYTES].decode(errors='replace')!r} maps to {places}. This command uses murmur2. If "
            "confluent-kafka or another client with a different hash wrote the keys, repeat it with that --partitioner."
        )
