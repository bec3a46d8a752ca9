"""Tests upgrading and downgrading features with Apache Kafka's FeatureCommand (kafka-features.sh)."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.cluster.metadata.features import KRAFT_VERSION, default_levels
from blumfeld.cluster.metadata.releases import level_of
from blumfeld.testing import Cluster
from tests.interop.java_tools import JavaTools, ToolFailed

pytestmark = pytest.mark.java


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    process = JavaTools()
    yield process
    process.close()


@pytest.mark.parametrize(
    "release", ["3.7-IV2", "3.9", "4.0-IV1", "4.0", "4.1", "4.2-IV0", "4.2", "4.3", "4.4-IV0", "4.4"]
)
def test_initial_feature_levels_match_apache_kafka_version_mapping(tools: JavaTools, release: str) -> None:
    mapped = tools.run("FeatureCommand", "version-mapping", "--release-version", release).split("\n")
    levels = {name: int(level.split()[0]) for name, _, level in (line.partition("=") for line in mapped if line)}
    del levels[KRAFT_VERSION]
    metadata_version = level_of(release)
    assert metadata_version is not None
    assert {name: level for name, level in levels.items() if level} == default_levels(metadata_version)


def test_features_upgrade_and_downgrade_but_not_across_a_format_change(tools: JavaTools, tmp_path: Path) -> None:
    data = ["--data", str(tmp_path / "data")]
    subprocess.run([sys.executable, "-m", "blumfeld", "format", *data, "--release-version", "4.0"], check=True)
    with Cluster(data=tmp_path / "data", timeout_s=60) as cluster:
        cluster.kafka.produce(cluster.kafka.topic("orders"), b"two coffees")

        def features(*arguments: str) -> str:
            return tools.run("FeatureCommand", "--bootstrap-server", cluster.bootstrap_servers, *arguments)

        def finalized() -> dict[str, str]:
            rows = [line.split() for line in features("describe").splitlines()]
            return {row[1]: row[row.index("FinalizedVersionLevel:") + 1] for row in rows}

        at_4_0 = {
            "eligible.leader.replicas.version": "0",
            "group.version": "1",
            "kraft.version": "1",
            "metadata.version": "4.0-IV3",
            "share.version": "0",
            "streams.version": "0",
            "transaction.version": "2",
        }
        assert finalized() == at_4_0
        assert "metadata.version can be upgraded to 30." in features("upgrade", "--release-version", "4.3", "--dry-run")
        assert finalized() == at_4_0
        assert "metadata.version was upgraded to 29." in features("upgrade", "--release-version", "4.2")
        everything = {name: "2" if name == "transaction.version" else "1" for name in at_4_0}
        assert finalized() == {**everything, "metadata.version": "4.2-IV1"}
        assert "metadata.version was downgraded to 25." in features("downgrade", "--release-version", "4.0")
        assert finalized() == at_4_0
        assert "metadata.version was upgraded to 30." in features("upgrade", "--release-version", "4.3")
        assert finalized() == {**everything, "metadata.version": "4.3-IV0"}
        for unsafe in ([], ["--unsafe"]):
            with pytest.raises(ToolFailed, match="downgrade from 30 to 25"):
                features("downgrade", "--release-version", "4.0", *unsafe)
        assert "metadata.version was upgraded to 31." in features("upgrade", "--release-version", "4.4-IV0")
        assert "share.version was downgraded to 1." in features("downgrade", "--release-version", "4.3")
        features("upgrade", "--release-version", "4.4")
        assert finalized() == {**everything, "metadata.version": "4.4-IV2", "share.version": "2"}
        with pytest.raises(ToolFailed, match="downgrade from 33 to 32"):
            features("downgrade", "--release-version", "4.4-IV1")
        assert "share.version was disabled." in features("disable", "--feature", "share.version")
        assert finalized()["share.version"] == "0"
        cluster.restart()
        assert [record.value for record in cluster.kafka.consume("orders")] == [b"two coffees"]
        assert finalized() == {**everything, "metadata.version": "4.4-IV2", "share.version": "0"}
