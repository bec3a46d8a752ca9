"""A backup that is older than its retention time can be opened with the command that `recover copy` prints."""

import re
import shlex
import shutil

import pytest

from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld, commit
from tests.launch.brokers import running

TOPICS = {"orders": (), "clicks": ("-c", "retention.ms=3600000"), "events": ("-c", "cleanup.policy=compact,delete")}
DAY_S = 86_400


def contents(kafka):
    return {topic: [record.value for record in kafka.consume(topic)] for topic in TOPICS}, kafka.committed("kitchen")


@pytest.mark.slow
def test_an_old_backup_keeps_its_records_and_offsets_until_retention_is_turned_on(tmp_path):
    original, copy = tmp_path / "shop", tmp_path / "shop copy"
    with running(tmp_path, "--data", str(original), "--profile", "durable") as broker:
        servers = broker.kafka.bootstrap_servers
        for topic, configs in TOPICS.items():
            assert blumfeld("topics", "create", topic, *configs, bootstrap=servers).returncode == 0
            broker.kafka.produce(topic, b"coffee", key=b"table 1")
        commit(servers, "kitchen", "orders", 1)
        saved = contents(broker.kafka)
    shutil.copytree(original, copy)
    assert "will be emptied" in blumfeld("recover", "copy", "--data", str(copy)).stdout
    report = blumfeld("recover", "copy", "--data", str(copy), "--execute").stdout
    arguments = shlex.split(re.search(r"turn retention off: start it with `blumfeld up (.*)`", report)[1])
    with running(tmp_path, *arguments):
        pass
    assert "will be emptied" not in blumfeld("recover", "copy", "--data", str(copy)).stdout

    with Cluster(data=copy) as kept, Cluster(data=original) as emptied:
        assert contents(kept.kafka) == contents(emptied.kafka) == saved
        for cluster in kept, emptied:
            cluster.clock.advance(30 * DAY_S)
        emptied.kafka.wait_until(lambda: contents(emptied.kafka) == ({topic: [] for topic in TOPICS}, {}))
        assert contents(kept.kafka) == saved
