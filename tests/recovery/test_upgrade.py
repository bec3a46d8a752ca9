"""Tests `blumfeld recover upgrade` on log directories that Apache Kafka 3.6.1 wrote in KRaft mode.

The archive has node 1 of a single-node cluster after SIGKILL (`killed`) and after a later clean shutdown (`stopped`),
and node 1 of three (`one-of-three`). The topic `orders` has two configs. Partition 0 has three records, and the group
`kitchen` has committed offset 2. Partition 1 has a committed, an aborted and a third transaction of `billing`, which is
still open in `killed`.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.container import ENTRY_POINT, install
from blumfeld.cli.main import cli
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.env.disk import RealDisk, RealFile
from blumfeld.env.environment import Env
from blumfeld.launch.node_process.main import start_node, stop_node
from blumfeld.node.errors import StartError
from blumfeld.node.plan import REPAIR_FILE
from blumfeld.node.ports import free_port
from blumfeld.node.server import Node
from blumfeld.recovery.stored_metadata import StoredMetadata, replay
from tests.helpers.waiting import until
from tests.launch.brokers import START_TIMEOUT_S, contents, failed_start_output, running
from tests.launch.container.dockerfile import image_environment
from tests.launch.settings.resolution import found

METADATA = "__cluster_metadata-0"
SEGMENT = f"{0:020}.log"
OPERATIONS = {RealDisk: ("rename", "remove", "make_directories"), RealFile: ("append", "write_at", "truncate")}


def unpack(name: str, directory: Path) -> Path:
    with tarfile.open(Path(__file__).with_name("kafka-3.6.1.tar.xz")) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has filters since 3.11.4.
        tar.extractall(directory, [member for member in tar if member.name.split("/")[0] == name])
    return directory / name


def properties() -> dict[str, str]:
    port, controller_port = free_port("127.0.0.1"), free_port("127.0.0.1")
    return {
        "process.roles": "broker,controller",
        "node.id": "1",
        "controller.quorum.voters": f"1@127.0.0.1:{controller_port}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}",
        "offsets.retention.minutes": str(2**31 - 1),  # the archive gets older
    }


def options(data: Path, **changes: str) -> list[str]:
    settings = {**properties(), "log.dirs": str(data), **changes}
    return [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]


def blumfeld(*arguments: str, exit_code: int = 0) -> str:
    result = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def upgrade(arguments: list[str], exit_code: int = 0) -> str:
    return blumfeld("recover", "upgrade", "--execute", *arguments, exit_code=exit_code)


def stored_image(data: Path):
    directory = str(data / METADATA)
    return replay(StoredMetadata(directory, salvage(Env.real().disk, directory)))


def assert_served(scratch: Path, arguments: list[str]) -> None:
    with running(scratch, *arguments) as broker:
        kafka = broker.kafka
        assert [record.value for record in kafka.consume("orders", partition=0)] == [b"plain-0", b"plain-1", b"plain-2"]
        assert kafka.committed("kitchen") == {("orders", 0): 2}
        assert [transaction.transactional_id for transaction in kafka.transactions()] == ["billing"]
        with kafka.transaction("billing") as transaction:
            transaction.produce("orders", b"new", partition=1)
        records = kafka.consume("orders", partition=1, read_committed=True)
        assert [record.value for record in records] == [b"committed", b"new"]
        assert "max.message.bytes=123456" in blumfeld("describe", "orders", "-b", kafka.bootstrap_servers)


@pytest.mark.slow
def test_the_command_in_the_error_upgrades_a_stopped_node(tmp_path: Path):
    data = unpack("stopped", tmp_path)
    arguments, before = options(data), contents(data, exclude=())
    advice = re.findall(r"`blumfeld (.*?)`", failed_start_output(*arguments))[0]
    assert contents(data, exclude=()) == before
    blumfeld(*shlex.split(advice), *arguments)
    assert_served(tmp_path, arguments)


@pytest.mark.slow
def test_the_container_command_in_the_error_upgrades_a_killed_node(tmp_path: Path):
    data = unpack("killed", tmp_path)
    install(str(tmp_path / "image"))
    environment = {
        **image_environment(),
        **{f"KAFKA_{name.upper().replace('.', '_')}": value for name, value in properties().items()},
        "BLUMFELD_MOUNTED_DATA": str(data),
        "BLUMFELD_READY_FILE": str(tmp_path / "container.json"),
    }

    def container(*arguments: str):
        command = [tmp_path / "image" / ENTRY_POINT, *arguments]
        return subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=START_TIMEOUT_S, check=False
        )

    advice = re.findall(r"`docker compose run --rm SERVICE (.*?)`", container().stderr)[0]
    done = container(*shlex.split(advice))
    assert done.returncode == 0, done.stderr
    assert_served(tmp_path, options(data))


def node_on(data: Path, **changes: str) -> Node:
    resolved = found(settings=tuple(options(data, **changes)[1::2]))
    return Node(resolved.plan, 1, resolved.config, pytest.fail)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("name", ["stopped", "killed", "one-of-three"])
async def test_a_refused_start_writes_nothing(tmp_path: Path, name: str):
    data = unpack(name, tmp_path)
    node, before = node_on(data), contents(data, exclude=())
    with pytest.raises(StartError, match=r"metadata\.version at level 14.*recover upgrade"):
        await node.start()
    await node.stop()
    assert contents(data, exclude=()) == before


@pytest.mark.slow
async def test_a_node_without_its_static_voters_names_the_property(tmp_path: Path, caplog):
    data = unpack("stopped", tmp_path)
    upgrade(options(data))
    node, stopping = node_on(data, **{"controller.quorum.voters": ""}), asyncio.Event()
    starting = asyncio.create_task(start_node(node, stopping))
    await until(lambda: "Waiting for" in caplog.text)
    stopping.set()
    assert not await starting
    await stop_node(node)
    assert "set controller.quorum.voters" in caplog.text
    assert not re.search("blumfeld (format|recover)", caplog.text)
    await asyncio.to_thread(assert_served, tmp_path, options(data))


def test_only_the_metadata_changes_and_it_is_backed_up(tmp_path: Path):
    data = unpack("stopped", tmp_path)
    arguments, before, metadata = options(data), contents(data), contents(data / METADATA)
    assert "metadata.version 14 (Kafka 3.6)" in blumfeld("recover", "upgrade", *arguments)
    assert contents(data) == before
    backup = Path(re.findall(r"Metadata backup: (.*)", upgrade(arguments))[0])
    assert contents(backup) == {**metadata, "meta.properties": before["meta.properties"]}
    after = contents(data)
    assert all(name.startswith(METADATA) for name, _ in before.items() ^ after.items())
    assert stored_image(data).features.levels == {"metadata.version": 17}
    assert "Nothing to change" in upgrade(arguments)
    assert contents(data) == after


@pytest.mark.slow
def test_a_node_that_was_only_formatted_is_upgraded(tmp_path: Path):
    stopped, data = unpack("stopped", tmp_path), tmp_path / "formatted"
    data.mkdir()
    for name in ("meta.properties", "bootstrap.checkpoint"):
        shutil.copy(stopped / name, data)
    upgrade(options(data))
    assert stored_image(data).features.levels == {"metadata.version": 17}


def damage(data: Path) -> None:
    segment = data / METADATA / SEGMENT
    segment.write_bytes(segment.read_bytes().replace(b"orders", bytes(6)))


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("name", "change", "voters", "error"),
    [
        ("one-of-three", None, "1@127.0.0.1:1", "also has the node(s) 2, 3. Nothing was changed. To upgrade several"),
        ("stopped", None, "1@127.0.0.1:1,4@127.0.0.1:2", "also has the node(s) 4."),
        ("stopped", None, "", "Set controller.quorum.voters"),
        ("stopped", damage, "1@127.0.0.1:1", "cannot upgrade damaged metadata"),
        ("stopped", lambda data: shutil.rmtree(data / METADATA), "1@127.0.0.1:1", "has no metadata.version"),
    ],
    ids=["other brokers", "other voters", "unknown voters", "damaged", "missing"],
)
def test_an_unsafe_upgrade_is_refused(tmp_path: Path, name, change, voters, error):
    data = unpack(name, tmp_path)
    if change is not None:
        change(data)
    before = contents(data)
    assert error in upgrade(options(data, **{"controller.quorum.voters": voters}), exit_code=1)
    assert contents(data) == before


@pytest.mark.slow
def test_a_second_run_finishes_an_upgrade_that_was_interrupted_at_any_disk_operation(tmp_path: Path, monkeypatch):
    original, data = unpack("stopped", tmp_path), tmp_path / "data"
    arguments, done, limit = options(data), 0, None

    def counted(operation):
        def wrapper(*positional, **keywords):
            nonlocal done
            done += 1
            if limit is not None and done > limit:  # no later operation happens either, as after SIGKILL
                raise KeyboardInterrupt
            return operation(*positional, **keywords)

        return wrapper

    for owner, names in OPERATIONS.items():
        for operation in names:
            monkeypatch.setattr(owner, operation, counted(getattr(owner, operation)))
    monkeypatch.setattr(RealFile, "sync", lambda file: None)
    monkeypatch.setattr(RealDisk, "sync_directory", lambda disk, path: None)

    shutil.copytree(original, data)
    upgrade(arguments)
    total, expected = done, list(stored_image(data).to_records())
    for point in range(total):
        shutil.rmtree(data)
        shutil.copytree(original, data)
        done, limit = 0, point
        assert "Run the same command again" in upgrade(arguments, exit_code=1), point
        limit = None
        upgrade(arguments)
        assert list(stored_image(data).to_records()) == expected, point
        backups = list(data.glob(f"{METADATA}/backups/*-before-upgrade"))
        assert backups, point
        assert all(contents(original / METADATA).items() <= contents(backup).items() for backup in backups), point
        assert not (data / REPAIR_FILE).exists()
