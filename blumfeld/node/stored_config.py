"""Reads a broker's dynamic `listeners` config from its local metadata log, before that log is replayed.

A static listener that this config has moved or removed must not prevent a start (KAFKA-17431). The log is read only
after a static listener has failed. It may be outdated, so the broker applies the current config once it has caught up.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.broker.dynamic_config.listener_changes import dynamic_listeners
from blumfeld.cluster.metadata.configs import ConfigsDelta, ConfigsImage
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.config.listeners import parse_listeners
from blumfeld.config.values import ConfigError
from blumfeld.node.formatting import metadata_directory
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.metadata_log import ConfigRecord, decode_metadata_record
from blumfeld.protocol.records import read_records

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint
    from blumfeld.env.disk import Disk


async def stored_listeners(disk: Disk, static: Config, node_id: int) -> tuple[Endpoint, ...]:
    """Return the broker's listeners as its local metadata log has them, or the static ones if that is unreadable."""
    with suppress(OSError, ProtocolError, ConfigError):
        configs = await run_in_thread(_read_configs, disk, metadata_directory(static))
        config = static.with_dynamic(configs.cluster_defaults, configs.of_broker(node_id))
        return dynamic_listeners(static, config).broker
    return parse_listeners(static).broker


def replaced_addresses(disk: Disk, static: Config, node_id: int) -> set[tuple[str, int]]:
    """Return the addresses of the static listeners that were moved or removed. Call this outside an event loop."""
    stored = asyncio.run(stored_listeners(disk, static, node_id))
    return {(end.host, end.port) for end in parse_listeners(static).broker} - {(end.host, end.port) for end in stored}


def _read_configs(disk: Disk, directory: str) -> ConfigsImage:
    delta = ConfigsDelta(ConfigsImage())
    for batch in salvage(disk, directory).batches:
        if batch.is_control:
            continue
        for stored in read_records(batch):
            record = decode_metadata_record(stored.value or b"")
            if isinstance(record, ConfigRecord):
                delta.replay_config(record)
    return delta.apply()
