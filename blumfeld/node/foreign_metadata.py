"""The check of a metadata log that Blumfeld has not opened before, such as one of Apache Kafka.

Invariant: the check writes nothing, so the program that wrote refused data can still start on it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.features import UnsupportedFeature, check_supported
from blumfeld.cluster.raft.io import marker_files
from blumfeld.cluster.raft.io.files import segment_files
from blumfeld.env.paths import join
from blumfeld.node.errors import StartError
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord, decode_metadata_record

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk


def check_feature_levels(disk: Disk, directory: str) -> None:
    """Raise StartError if the metadata log in `directory` is new to Blumfeld and has an unsupported feature level."""
    with suppress(OSError, ProtocolError):  # Opening the log reports or repairs unreadable files.
        if disk.exists(join(directory, marker_files.FLUSHED)) or not segment_files(disk, directory):
            return
        from blumfeld.cluster.raft.io.salvage import salvage
        from blumfeld.protocol.records import read_records

        batches = (batch for batch in salvage(disk, directory).batches if not batch.is_control)
        records = (decode_metadata_record(stored.value or b"") for batch in batches for stored in read_records(batch))
        try:
            for record in records:
                if isinstance(record, FeatureLevelRecord):
                    check_supported(record, SUPPORTED_FEATURES)
        except UnsupportedFeature as error:
            raise StartError(f"{error}. Nothing was changed") from error
