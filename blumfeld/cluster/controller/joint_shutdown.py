"""Lets the last two brokers leave the ISR together when the whole cluster shuts down.

If they left one after the other, the last one could commit records alone with `min.insync.replicas=1`. If its disk were
then lost, the partition would need an unclean election. When the two brokers leave together, both of them become
eligible leader replicas (ELR).

Invariant: the first of the two brokers to request a shutdown keeps serving while it waits for the other, so the wait
costs no availability.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.api.elections import PartitionChangeBuilder, partitions_where
from blumfeld.cluster.controller.partition_change_builder import Target

if TYPE_CHECKING:
    from collections.abc import Collection

    from blumfeld.cluster.controller.decision import ControllerState
    from blumfeld.cluster.controller.heartbeat_manager import BrokerSession
    from blumfeld.cluster.metadata.cluster import BrokerRegistration
    from blumfeld.protocol.schema import Record

PARTNER_TIMEOUT_S: Final = 0.5
"""The shutdown delay of a broker when only one other broker is running.

The delay lets both stop together if the other broker is stopping too.
"""


def last_partner(state: ControllerState, broker: BrokerRegistration) -> BrokerRegistration | None:
    """Return the other active broker if `broker` is one of exactly two active brokers, and None otherwise.

    The last two active brokers normally shut down together. However, the result is None if `broker` runs Apache Kafka.
    Such a broker repeats its shutdown request only once per heartbeat interval, so making it wait for the other broker
    would delay its shutdown.
    """
    if not broker.active or state.sessions.log_ends(broker.id, broker.epoch) is None:
        return None
    others = [other for other in state.image.cluster.brokers.values() if other.active and other.id != broker.id]
    return others[0] if len(others) == 1 else None


def is_stopping(state: ControllerState, broker: BrokerRegistration) -> bool:
    """Return whether the broker has requested its shutdown."""
    session = state.sessions.get(broker.id)
    return session is not None and session.broker_epoch == broker.epoch and session.stop_requested_at is not None


def should_wait_for_partner(state: ControllerState, session: BrokerSession) -> bool:
    """Return whether a stopping broker should keep waiting for the other active broker to stop too.

    The wait ends `PARTNER_TIMEOUT_S` after the broker's first shutdown request.
    """
    return session.stop_requested_at is not None and state.now < session.stop_requested_at + PARTNER_TIMEOUT_S


def joint_updates(state: ControllerState, broker_ids: Collection[int]) -> list[Record]:
    """Return the metadata records that remove the given brokers from the ISRs, with one record per partition.

    The brokers therefore leave each ISR at the same time. The number of records is limited; `reconcile_partitions`
    changes the remaining partitions.
    """
    changes = PartitionChangeBuilder(state)
    affected = partitions_where(
        state.image, lambda partition: any(broker_id in partition.isr for broker_id in broker_ids)
    )
    records: list[Record] = []
    for entry in islice(affected, state.settings.max_changes_per_step):
        isr = [replica for replica in entry.partition.isr if replica not in broker_ids]
        record = changes.change(entry, Target(isr=isr), acceptable=lambda replica, directory: False)
        if record is not None:
            records.append(record)
    return records
