"""Changes the dynamic configs of a running broker."""

from __future__ import annotations

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

TIMEOUT_S = 60


def alter(address: str, changes: dict[str, str | None]) -> None:
    """Set dynamic configs of broker 1. A value of None deletes the config."""
    entries = [
        ConfigEntry(name, value, incremental_operation=AlterConfigOpType["DELETE" if value is None else "SET"])
        for name, value in changes.items()
    ]
    with AdminClient({"bootstrap.servers": address}) as admin:
        (future,) = admin.incremental_alter_configs(
            [ConfigResource("broker", "1", incremental_configs=entries)]
        ).values()
        future.result(TIMEOUT_S)
