"""Writes transactional batches and markers to a log."""

from __future__ import annotations

from typing import Any

from tests.storage.builders import LogHarness, batch, marker


def write(
    log_harness: LogHarness, producer_id: int, sequence: int, *, epoch: int = 0, count: int = 1, **options: Any
) -> int:
    """Append a transactional batch and return its base offset."""
    data = batch(count=count, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence, transactional=True)
    return log_harness.append(data, **options).base_offset


def end(
    log_harness: LogHarness,
    producer_id: int,
    *,
    commit: bool,
    epoch: int = 0,
    coordinator_epoch: int = 0,
    transaction_version: int = 0,
) -> int:
    data = marker(commit=commit, producer_id=producer_id, producer_epoch=epoch, coordinator_epoch=coordinator_epoch)
    return log_harness.append(data, origin="coordinator", transaction_version=transaction_version).base_offset
