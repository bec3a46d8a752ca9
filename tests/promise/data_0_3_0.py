"""Data directories written by commit a2913049 (version 0.3.0, data formats 7 and 8).

The writers of earlier releases fill three of the archive's clusters, and their tests read them: `logs` has compacted
and deleted records, `secured` has transactions and groups, and `schemas` has a registry and a permanent stray log.

The cluster `queues` has what this release added: a stray log that expires, and a share group with a dead letter queue.
Its brokers were killed while a rejected record was in the state ARCHIVING.

`python -m tests.promise.data_0_3_0 write ARCHIVE` creates the archive and must run with the release's own code.
`read DIRECTORY` opens `queues` twice, resumes the share group, and prints the results as JSON.
"""

from __future__ import annotations

import json
import re
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.testing import Cluster
from tests.helpers.share_queues import ENABLED, handle, origin, queue_group, share_member
from tests.interop.clients.shares import take
from tests.promise import data_0_1_0, data_0_1_0_2, data_0_2_0
from tests.promise.archives import new_cluster, write_archive
from tests.promise.data_0_1_0 import INFINITE_RETENTION, NOTHING_EXPIRES, TIME_MS, topic_contents
from tests.promise.requests import send

FIRST_PORT = 12_000
TIMEOUT_S = 60
QUEUE = "dlq.jobs"
YEAR_2100_MS = 4_102_444_800_000
EARLIER_WRITERS = {"logs": (data_0_1_0, "three"), "secured": (data_0_1_0_2, "three"), "schemas": (data_0_2_0, "killed")}


def contents(cluster: Cluster, directory: Path) -> dict[str, Any]:
    """Return the records, feature levels and stray logs without changing them."""
    versions = send(cluster, 1, ApiVersionsRequest(client_software_name="test", client_software_version="1"))
    return {
        "topics": {topic: topic_contents(cluster.kafka, topic) for topic in ("jobs", "torn")},
        "features": {feature.name: feature.max_version_level for feature in versions.finalized_features},
        "stray logs": data_0_2_0.stray_files(directory),
    }


def _open(directory: Path) -> Cluster:
    return Cluster(3, data=directory, config=NOTHING_EXPIRES, timeout_s=TIMEOUT_S)


def _write_torn_log(directory: Path) -> None:
    """Leave a log that ends with a partial batch. The next start moves that batch to a stray log."""
    with new_cluster(directory, "three", FIRST_PORT, config={"log.index.size.max.bytes": "4096"}) as cluster:
        cluster.kafka.topic("torn", partitions=1, replication_factor=3, config=INFINITE_RETENTION)
        cluster.kafka.produce("torn", "complete", timestamp=TIME_MS)
        cluster.brokers[1].kill()
    segment = directory / "1" / "torn-0" / f"{0:020}.log"
    batch = segment.read_bytes()
    segment.write_bytes(batch + (1).to_bytes(8) + batch[8:-1])


def _write(directory: Path, kind: str) -> dict[str, Any]:
    if kind in EARLIER_WRITERS:
        module, its_kind = EARLIER_WRITERS[kind]
        return module.write_cluster(directory, its_kind)
    _write_torn_log(directory)
    with _open(directory) as cluster:
        kafka = cluster.kafka
        kafka.topic("jobs", partitions=1, replication_factor=3, config=INFINITE_RETENTION)
        kafka.topic(QUEUE, partitions=1, replication_factor=1, config={**INFINITE_RETENTION, **ENABLED})
        group = queue_group(kafka, QUEUE)
        kafka.produce("jobs", "accepted", "queued", timestamp=TIME_MS)
        with closing(share_member(kafka, group, "jobs")) as member:
            handle(member, accepted="ACCEPT", queued="REJECT")
            kafka.consume(QUEUE, count=1)
        kafka.produce("jobs", "archiving", timestamp=TIME_MS)
        stored = contents(cluster, directory)
        queue_leader = cluster.brokers[kafka.leaders(QUEUE)[0]]
        queue_leader.stop()
        with closing(share_member(kafka, group, "jobs")) as member:
            handle(member, archiving="REJECT")
        for broker in cluster.brokers.values():
            if broker is not queue_leader:
                broker.kill()
    (stray,) = directory.glob("*/*-stray")  # It must not expire while the archive is in use.
    stray.rename(stray.with_name(re.sub(r"(?<=-expires-)\d+", str(YEAR_2100_MS), stray.name)))
    return {**stored, "stray logs": data_0_2_0.stray_files(directory)}


def write(archive: str) -> None:
    """Create the archive."""
    write_archive(archive, [*EARLIER_WRITERS, "queues"], _write)


def _resume_group(cluster: Cluster) -> dict[str, Any]:
    kafka = cluster.kafka
    before = kafka.offsets(QUEUE)[0]
    (group,) = kafka.groups()
    kafka.produce("jobs", "new")
    with closing(share_member(kafka, group.group_id, "jobs")) as member:
        delivered = [record.value for record in take(member, 1)]
        letters = kafka.consume(QUEUE, count=2)
    return {
        "letters before": before,
        "delivered": delivered,
        "letters": [[letter.value.decode(), origin(letter)[2]] for letter in letters],
    }


def read(directory: str) -> None:
    """Print the contents after the first and the second start, and the results of the resumed group."""
    results: dict[str, Any] = {"contents": []}
    for is_last in (False, True):
        with _open(Path(directory)) as cluster:
            results["contents"].append(contents(cluster, Path(directory)))
            if is_last:
                results["resumed"] = _resume_group(cluster)
    print(json.dumps(results))


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
