"""The subscription and assignment messages that consumers embed in the classic group protocol.

Brokers treat these bytes as opaque unless they need a group's subscribed topics. Each message is preceded by its
version (`coordinator_log.decode_versioned`). A message with an unknown, newer version must be decoded as the highest
known version.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Data, Struct, field
from blumfeld.protocol.primitives import Array, Bytes, Int32, String


class ConsumerProtocolSubscription(Data, versions="0-3"):
    """The subscription that a consumer sends to the group leader when it joins.

    Version 1 adds the owned partitions (KIP-429). Version 2 adds the generation id (KIP-792). Version 3 adds the rack
    id (KIP-881).
    """

    MAY_BE_FOLLOWED = True

    topics: Array[String]
    user_data: Bytes | None = None
    owned_partitions: Array[TopicPartition] = field(versions="1+", default=[], ignorable=True)
    generation_id: Int32 = field(versions="2+", default=-1, ignorable=True)
    rack_id: String | None = field(versions="3+", default=None, ignorable=True)

    class TopicPartition(Struct):
        topic: String
        partitions: Array[Int32]


class ConsumerProtocolAssignment(Data, versions="0-3"):
    """The partitions that the group leader assigns to a consumer.

    All versions have the same fields; the version is bumped only to match the version of ConsumerProtocolSubscription.
    """

    MAY_BE_FOLLOWED = True

    assigned_partitions: Array[TopicPartition]
    user_data: Bytes | None = None

    class TopicPartition(Struct):
        topic: String
        partitions: Array[Int32]
