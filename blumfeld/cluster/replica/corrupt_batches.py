"""Error messages for replication that is stuck on a corrupt batch in the leader's log.

A follower rejects a batch with a wrong CRC and fetches the same offset again. The follower knows the reason, but only
the leader knows the file, so both log an error.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.replica_logs import UNCLEAN_ELECTION
from blumfeld.storage.log.verification import find_damage_after

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition

_log = logging.getLogger("blumfeld.cluster.corrupt_batches")

STUCK_AFTER_FETCHES: Final = 3
"""The number of repeated fetches at one offset that triggers a corruption check on the leader."""
_CHECKED_BYTES: Final = 1 << 20


def report_on_follower(partition: Partition, cause: str) -> None:
    """Log that this follower cannot replicate past its log end offset because of a corrupt batch."""
    name, offset = partition.log.topic_partition, partition.log_end_offset
    _log.error(
        "Cannot replicate %s from offset %d into %s: the leader has a corrupt batch (%s). Find the segment file by "
        "running `blumfeld dump-log --verify` on the directory %s of broker %d. If that finds no damage, the fault is "
        "in this replica or the network, so leave the leader's log in place. Otherwise: %s",
        name,
        offset,
        partition.log.directory,
        cause,
        name,
        partition.leader_id,
        _advice(partition),
    )


def check_on_leader(partition: Partition, replica_id: int, offset: int) -> None:
    """Check the leader's log for corruption at the offset that a follower keeps fetching.

    If a corrupt batch is found, log an error that names its file.
    """
    with suppress(OSError):  # the next read reports a disk error
        damage = find_damage_after(partition.log, offset, _CHECKED_BYTES)
        if damage is not None:
            name = partition.log.topic_partition
            _log.error("Broker %d cannot replicate %s: %s. %s", replica_id, name, damage, _advice(partition))


def _advice(partition: Partition) -> str:
    command = UNCLEAN_ELECTION.format(topic=partition.topic, index=partition.index)
    return (
        f"Stop broker {partition.leader_id}, then either restore the segment file from a backup or move the "
        "partition's directory out of the log directory. Start the broker again. A replica with a complete log then "
        f"becomes the leader. If no such replica exists, accept the loss of records with `{command}`"
    )
