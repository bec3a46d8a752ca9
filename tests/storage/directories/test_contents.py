"""What a directory holds, and the advice that depends on it if the directory belongs to another cluster."""

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.env.environment import Env
from blumfeld.storage.directories.contents import has_metadata_records
from blumfeld.storage.errors import StorageError
from blumfeld.storage.log_manager import LogManager


@pytest.mark.parametrize(
    ("log", "data", "ending"),
    [
        ("lost+found", b"", "empty it and start again"),
        ("__cluster_metadata-0", b"", "empty it and start again"),
        ("__cluster_metadata-0", b"x", "only if you no longer need that cluster"),
        ("orders-0", b"x", "nothing was changed"),
        (f"orders-0.{0:032}-stray", b"x", "nothing was changed"),
    ],
)
def test_emptying_is_advised_only_for_a_directory_without_partition_logs(log, data, ending):
    env = Env.in_memory()
    env.disk.make_directories(f"/data/{log}")
    env.disk.write_file_atomically(f"/data/{log}/{0:020}.log", data)
    env.disk.write_file_atomically("/data/meta.properties", b"cluster.id=other\nnode.id=1\n")
    logs = LogManager(load(settings=["log.dirs=/data"]), env.disk, env.clock, env.entropy)
    with pytest.raises(StorageError, match=f"{ending}$"):
        logs.open("shop", 1)


def test_metadata_is_present_after_retention_has_removed_its_first_segment():
    disk, directory = Env.in_memory().disk, "/data/__cluster_metadata-0"
    disk.make_directories(directory)
    for name in f"{900:020}.log", f"{900:020}-{1:010}.checkpoint", "leader-epoch-checkpoint", "quorum-state":
        disk.write_file_atomically(f"{directory}/{name}", b"x")
    assert has_metadata_records(disk, "/data")
