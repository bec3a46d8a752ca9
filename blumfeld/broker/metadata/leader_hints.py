"""Look up a partition's current leader and its address for the leader hints in responses (KIP-951)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from blumfeld.broker.metadata.advertised_addresses import Address, AdvertisedAddresses
from blumfeld.protocol.primitives import ZERO_UUID

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context


def leader_of(broker: Broker, topic: str, topic_id: bytes, index: int) -> tuple[int, int]:
    """Return a partition's (leader, leader epoch), or (-1, -1) if the partition is unknown.

    The topic is looked up by `topic_id` if that is not zero, and otherwise by name.
    """
    topics = broker.replicas.image.topics
    known = topics.partition_by_name(topic, index) if topic_id == ZERO_UUID else topics.partition(topic_id, index)
    return (-1, -1) if known is None else (known.leader, known.leader_epoch)


def node_endpoints(broker: Broker, context: Context, node_ids: Iterable[int]) -> Iterator[Address]:
    """Yield the advertised addresses of the given brokers, skipping those without one."""
    addresses = AdvertisedAddresses(broker, context)
    for node_id in sorted(node_ids):
        address = addresses.for_broker_id(node_id)
        if address is not None:
            yield address
