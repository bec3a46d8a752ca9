"""What a controller writes first when it becomes active.

Owns the bootstrap records of an empty log (a new cluster has the latest of every feature; one of an earlier release
keeps what it has until somebody raises it), and the abandoning of a metadata transaction that a former controller left
open (KIP-868). Ours are one atomic batch: a transaction would be a second way to say the same.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.cluster.metadata.features import (
    ELIGIBLE_LEADER_REPLICAS_VERSION,
    METADATA_VERSION,
    first_levels,
    refuse_unsupported,
)
from blumfeld.protocol.messages.metadata_log import AbortTransactionRecord, ConfigRecord, FeatureLevelRecord

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.protocol.schema import Record


def activation_records(
    image: MetadataImage, *, in_transaction: bool, first: Iterable[Record] = (), min_in_sync: int = 1
) -> list[Record]:
    """The records that make the log fit to go on with; none as a rule.

    Args:
        first: what else a new cluster begins with. Where that says metadata.version, it says all features.
        min_in_sync: min.insync.replicas by this controller's properties, which eligible leader replicas make the
            whole cluster's (KIP-966).

    Raises UnsupportedFeature where it shall begin with a level that is not known here.
    """
    records: list[Record] = []
    if in_transaction:
        records.append(AbortTransactionRecord(reason="Controller failover"))
    if METADATA_VERSION not in image.features.levels:
        first = list(first)
        said = [record for record in first if isinstance(record, FeatureLevelRecord)]
        for record in said:
            refuse_unsupported(record, SUPPORTED_FEATURES)
        levels = {record.name: record.feature_level for record in said}
        if METADATA_VERSION not in levels:
            levels = first_levels()
            records += feature_records(levels)
        records += first
        if levels.get(ELIGIBLE_LEADER_REPLICAS_VERSION):
            records.append(
                ConfigRecord(
                    resource_type=ConfigResourceType.BROKER,
                    resource_name="",
                    name="min.insync.replicas",
                    value=str(min_in_sync),
                )
            )
    return records


def feature_records(levels: Mapping[str, int]) -> list[FeatureLevelRecord]:
    """What finalizes these levels."""
    return [FeatureLevelRecord(name=name, feature_level=level) for name, level in levels.items()]
