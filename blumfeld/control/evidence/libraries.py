"""Recognise the client libraries that send no software name (KIP-511) by the API versions that they use.

KafkaJS sends ApiVersions only on its first connection, so the versions are collected for each client ID and from all
brokers. Each signature mixes the versions of different Kafka releases, so a client that is pinned to one release cannot
match it. A client ID that two such libraries share matches neither.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from blumfeld.control.evidence.events import Event, Log, from_json

_SIGNATURES: Final[Mapping[str, Mapping[str, Collection[int]]]] = {
    # kafka-go uses the same Metadata and Produce versions, with ApiVersions 0.
    "kafkajs": {"API_VERSIONS": [2], "METADATA": [6], "PRODUCE": [7], "FETCH": [11], "JOIN_GROUP": [5]},
    # Releases before 0.13 use Metadata 1, and their producers cannot be told from those of kafka-python 2.0.
    "aiokafka": {"API_VERSIONS": [0], "METADATA": [5], "PRODUCE": [7], "FETCH": [4, 11], "JOIN_GROUP": [5]},
}
SIGNATURE_APIS: Final = frozenset(_SIGNATURES["kafkajs"])


def recognise(versions: Collection[tuple[str, int]]) -> str:
    """Return the library that uses these pairs of API name and version, or an empty string."""
    if {api for api, _ in versions} > {"API_VERSIONS", "METADATA"}:
        for name, signature in _SIGNATURES.items():
            if all(version in signature[api] for api, version in versions):
                return name
    return ""


def named_events(logs: Sequence[Log]) -> list[Event]:
    """Return the events of several brokers, with the `software` of each client that can be recognised."""
    versions: dict[tuple[str, str], set[tuple[str, int]]] = defaultdict(set)
    for log in logs:
        for client_id, api, version in log.get("api_versions", ()):
            versions[log["cluster_id"], client_id].add((api, version))
    names = {client: recognise(used) for client, used in versions.items()}
    events = [event for log in logs for event in from_json(log)]
    for event in events:
        event.software = event.software or names.get((event.cluster_id, event.client_id), "")
    return events
