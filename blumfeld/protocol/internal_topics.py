"""The names of Kafka's internal topics."""

from __future__ import annotations

from typing import Final

OFFSETS_TOPIC: Final = "__consumer_offsets"
TRANSACTIONS_TOPIC: Final = "__transaction_state"
SHARES_TOPIC: Final = "__share_group_state"
INTERNAL_TOPICS: Final = frozenset({OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARES_TOPIC})
"""The topics of the coordinators, which Metadata responses mark as internal."""

METADATA_TOPIC: Final = "__cluster_metadata"
"""The name of the Raft log, which is not a topic of the brokers."""
