"""Interrupts each `blumfeld recover` subcommand at its disk operations, and compares a second run with a whole one."""

from __future__ import annotations

import errno
import json
import os
import shutil
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import recover
from blumfeld.cli.main import cli
from blumfeld.env.disk import RealDisk, RealFile
from blumfeld.node.plan import REPAIR_FILE
from blumfeld.node.ports import free_port
from blumfeld.recovery.repair import Repair
from blumfeld.recovery.stored_metadata import read_metadata, replay
from blumfeld.testing import Cluster
from tests.launch.brokers import failed_start_output

NEW_ID = "Q29weS1vZi10aGUtc2hvcA"
OPERATIONS = {RealDisk: ("rename", "remove", "make_directories"), RealFile: ("append", "write_at", "truncate")}
SAMPLED_POINTS = 3


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of two nodes, with the topic `orders` and stray logs of a topic that the metadata lacks."""
    data = tmp_path_factory.mktemp("stopped") / "data"
    with Cluster(brokers=2, data=data) as cluster:
        cluster.kafka.topic("orders", partitions=1, replication_factor=2)
        cluster.kafka.produce("orders", b"tea")
    for node in "12":
        stray = shutil.copytree(data / node / "orders-0", data / node / f"lost-0.{'0' * 32}-stray")
        (stray / "partition.metadata").write_text(f"version: 0\ntopic_id: {NEW_ID}")
    return data


def state(data: Path) -> list[object]:
    """Return what a repair decides, without the epochs, which each run raises."""
    found: list[object] = [json.loads((data / "cluster.json").read_text())["cluster_id"]]
    with cli.make_context("blumfeld", ["recover"]), recover._locked(False, str(data), None, ()) as target:
        for node in target.nodes:
            stored = read_metadata(node)
            image = replay(stored)
            topics = {t.name: [(p.replicas, p.isr) for p in t.partitions.values()] for t in image.topics.by_id.values()}
            logs = {
                key: (log.end_offset, log.topic_id == image.topics.ids.get(key[0])) for key, log in node.logs.items()
            }
            checkpoint = sorted(Path(node.log_dirs[0], "replication-offset-checkpoint").read_text().splitlines())
            segments = sorted(path.name for path in Path(node.log_dirs[0]).glob("found-0/*.log"))
            found += [node.cluster_id, stored.found.voters.ids, stored.found.losses, topics, image.configs.resources]
            found += [logs, len(node.strays), checkpoint, segments, target.plan.node(node.id).port]
    return found


@pytest.mark.parametrize(
    "is_sampled", [pytest.param(True, marks=pytest.mark.slow), pytest.param(False, marks=pytest.mark.full)]
)
@pytest.mark.parametrize("name", ["quorum", "rejoin", "strays", "copy"])
def test_a_second_run_finishes_the_repair(stopped: Path, tmp_path: Path, monkeypatch, name: str, is_sampled: bool):
    options = {
        "rejoin": ["--node", "2"],
        "strays": ["--topic", "lost", "--as", "found"],
        "copy": ["--cluster-id", NEW_ID, "--port", str(free_port("127.0.0.1"))],
    }
    data = tmp_path / "data"
    arguments = ["recover", name, "--data", str(data), *options.get(name, ()), "--execute"]
    done, limit = 0, None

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

    shutil.copytree(stopped, data)
    whole = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    assert whole.exit_code == 0, whole.output
    total, expected = done, state(data)
    for point in range(total - 1, -1, -(total // SAMPLED_POINTS + 1) if is_sampled else -1):
        shutil.rmtree(data)
        shutil.copytree(stopped, data)
        done, limit = 0, point
        assert "Run the same command again" in CliRunner().invoke(cli, arguments).output, point
        limit = None
        second = CliRunner().invoke(cli, arguments, catch_exceptions=False)
        assert second.exit_code == 0, (point, second.output)
        assert second.output.partition("Done.")[2] == whole.output.partition("Done.")[2], point
        assert state(data) == expected, point
        assert not list(data.glob(f"*/{REPAIR_FILE}"))


def fill_disk() -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.slow
@pytest.mark.parametrize("failure", [fill_disk, lambda: signal.raise_signal(signal.SIGTERM)], ids=["full", "sigterm"])
def test_nothing_else_runs_on_a_half_repaired_directory(stopped: Path, tmp_path: Path, monkeypatch, failure):
    data = str(shutil.copytree(stopped, tmp_path / "data"))
    apply = Repair.apply
    monkeypatch.setattr(Repair, "apply", lambda repair: apply(Repair(steps=[*repair.steps[:5], failure])))
    result = CliRunner().invoke(cli, ["recover", "copy", "--data", data, "--execute"])
    assert (result.exit_code, "Run the same command again" in result.stderr) == (1, True)
    assert (
        "`blumfeld recover copy` was interrupted"
        in CliRunner().invoke(cli, ["recover", "quorum", "--data", data]).stderr
    )
    assert "has not finished" in failed_start_output("--data", data)


def interrupt(monkeypatch, *arguments: str) -> None:
    """Run `recover` until it has recorded the repair."""
    with monkeypatch.context() as patch:
        apply = Repair.apply
        patch.setattr(Repair, "apply", lambda repair: apply(Repair(steps=[*repair.steps[:2], fill_disk])))
        assert "The repair is incomplete" in CliRunner().invoke(cli, ["recover", *arguments, "--execute"]).stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "first", "other"),
    [
        ("quorum", ["--node", "2"], ["--node", "1"]),
        ("quorum", ["--metadata", "data/2/__cluster_metadata-0"], ["--metadata", "data/1/__cluster_metadata-0"]),
        ("strays", ["--topic", "lost"], ["--topic", "orders"]),
        ("strays", ["--topic", "lost", "--as", "found"], ["--topic", "lost", "--as", "other"]),
        ("copy", ["--cluster-id", NEW_ID], ["--cluster-id", "A" + NEW_ID[1:]]),
    ],
)
def test_a_second_run_keeps_the_options_of_the_first(stopped: Path, tmp_path: Path, monkeypatch, name, first, other):
    shutil.copytree(stopped, tmp_path / "data")
    monkeypatch.chdir(tmp_path)

    def plan(*options: str) -> list[str]:
        lines = CliRunner().invoke(cli, ["recover", name, "--data", "data", *options]).output.splitlines()
        return [line for line in lines if "port(s)" not in line]

    interrupt(monkeypatch, name, "--data", "data", *first)
    assert plan() == plan(*first)
    assert "Continuing an interrupted" in plan()[0]
    assert "was interrupted with other options" in plan(*other)[0]


@pytest.mark.slow
def test_a_second_rejoin_keeps_the_cluster_id(stopped: Path, tmp_path: Path, monkeypatch):
    log_dir = shutil.copytree(stopped / "2", tmp_path / "2")
    arguments = ["rejoin", "--set", f"log.dirs={log_dir}", "--set", "node.id=2"]
    interrupt(monkeypatch, *arguments, "--cluster-id", NEW_ID)
    assert CliRunner().invoke(cli, ["recover", *arguments, "--execute"]).exit_code == 0
    assert f"cluster.id={NEW_ID}" in (log_dir / "meta.properties").read_text()
