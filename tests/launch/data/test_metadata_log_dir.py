"""Tests that a node keeps its data on disk if any data directory is configured, even only `metadata.log.dir`."""

from __future__ import annotations

import shutil

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import variable_of
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve, resolve_planned
from tests.launch.brokers import running

CONTROLLER = {
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "controller",
    "KAFKA_LISTENERS": "CONTROLLER://127.0.0.1:19093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@127.0.0.1:19093",
}


def resolved(environment=None, **options):
    return resolve(StartOptions(**options), environment or {}, dry=True)


def separate_metadata_directory(path):
    """Create a `metadata.log.dir` as a node leaves it that also has `log.dirs`."""
    (path / "__cluster_metadata-0").mkdir(parents=True)
    (path / "__cluster_metadata-0" / f"{0:020}.log").touch()
    return path


@pytest.mark.parametrize("name", ["metadata.log.dir", "log.dir", "log.dirs"])
def test_every_directory_property_means_disk_in_every_form(name, tmp_path):
    directory, file = str(tmp_path / "data"), tmp_path / "server.properties"
    file.write_text(f"{name}={directory}\n")
    for found in (
        resolved(CONTROLLER, config_file=str(file)),
        resolved(settings=(f"{name}={directory}",)),
        resolved({variable_of(name): directory}),
        resolved({variable_of(name).replace("KAFKA_", "KAFKA_CFG_"): directory}),
    ):
        assert (found.config.keeps_data, found.config.log_dirs) == (True, [directory])


def test_empty_metadata_log_dir_is_not_a_directory():
    assert not resolved({"KAFKA_METADATA_LOG_DIR": ""}).config.keeps_data


def test_format_formats_the_metadata_directory_of_a_controller(tmp_path):
    environment = {**CONTROLLER, "KAFKA_METADATA_LOG_DIR": str(tmp_path)}
    result = CliRunner().invoke(cli, ["format", "--cluster-id", "shop"], env=environment)
    assert result.output == f"Formatted {tmp_path} for node 1 of cluster shop\n"
    assert resolved(environment).plan.cluster_id == "shop"


@pytest.mark.slow
def test_data_survives_a_restart_and_a_move(tmp_path):
    with running(tmp_path, "--set", f"metadata.log.dir={tmp_path / 'first'}") as broker:
        broker.kafka.produce("orders", b"coffee")
    shutil.move(tmp_path / "first", tmp_path / "moved")
    with running(tmp_path, "--data", str(tmp_path / "moved")) as broker:
        assert [record.value for record in broker.kafka.consume("orders")] == [b"coffee"]
    assert not (tmp_path / "first").exists()


def test_container_controller_needs_only_its_metadata_volume(tmp_path):
    image, metadata = tmp_path / "image", tmp_path / "metadata"
    container = {"BLUMFELD_MOUNTED_DATA": str(image), "KAFKA_METADATA_LOG_DIR": str(metadata)}
    assert resolved(container | CONTROLLER).config.log_dirs == [str(metadata)]
    assert resolved(container).config.log_dirs == [str(image)], "a broker's partitions stay on the data volume"


@pytest.mark.parametrize("has_image_volume", [True, False])
def test_existing_container_controller_keeps_its_layout(has_image_volume, tmp_path):
    image, metadata = tmp_path / "image", tmp_path / "metadata"
    if has_image_volume:
        image.mkdir()
        (image / "meta.properties").write_text("version=1\n")
    else:
        separate_metadata_directory(metadata)
    container = {"BLUMFELD_MOUNTED_DATA": str(image), "KAFKA_METADATA_LOG_DIR": str(metadata)}
    assert resolved(container | CONTROLLER).config.log_dirs == [str(image)]


def test_each_broker_of_a_cluster_gets_its_own_directory(tmp_path):
    plan = resolved(brokers=3, settings=(f"metadata.log.dir={tmp_path}",)).plan
    for node in (1, 2, 3):
        config = resolve_planned(plan, node, StartOptions(), {}).config
        assert (config.log_dirs, config.optional_str("metadata.log.dir")) == ([str(tmp_path / str(node))], None)


@pytest.mark.parametrize("brokers", [1, 3])
def test_metadata_of_a_node_with_other_log_directories_is_refused(brokers, tmp_path):
    with pytest.raises(ConfigError, match="log director"):
        resolved(brokers=brokers, settings=(f"metadata.log.dir={separate_metadata_directory(tmp_path)}",))


def test_directory_of_a_single_broker_cluster_is_refused(tmp_path):
    resolved(data=str(tmp_path)).plan.save_in(str(tmp_path))
    with pytest.raises(ConfigError, match=r"Give the log\.dirs or --data"):
        resolved(settings=(f"metadata.log.dir={tmp_path}",))


def test_growing_does_not_abandon_a_separate_metadata_log(tmp_path):
    data, setting = str(tmp_path / "data"), f"metadata.log.dir={separate_metadata_directory(tmp_path / 'metadata')}"
    resolved(data=data, settings=(setting,)).plan.save_in(data)
    with pytest.raises(ConfigError, match="Move its contents"):
        resolved(data=data, brokers=3, grow=True)
