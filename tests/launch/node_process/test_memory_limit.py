"""An in-memory broker lowers its default limit to what fits into its rlimits and its cgroup."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from blumfeld.config.kafka_config import Layer, load
from blumfeld.env.platform.memory import Room, cgroup_rooms, rlimit_rooms
from blumfeld.launch.node_process import memory_limit
from blumfeld.launch.node_process.memory_limit import bound_memory, find_room
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing import Kafka
from tests.helpers.raw import Raw
from tests.launch.brokers import append

MIB = 1 << 20
OPTION = "blumfeld.memory.max.bytes"
V1_UNLIMITED = 9223372036854771712
V1 = "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/\n"


def machine(root: Path, cgroups: str, files: dict[str, object]) -> str:
    """Write the files of a process that uses 20 MiB and belongs to `cgroups`."""
    status = "Name:\tpython\nVmSize:\t   51200 kB\nVmData:\t   30720 kB\nRssAnon:\t   20480 kB\n"
    contents = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/self/cgroup": cgroups, "proc/self/status": status, **contents}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")
    return str(root)


@pytest.mark.parametrize(
    ("cgroups", "files", "room_mib"),
    [
        ("0::/", {"memory.max": 256 * MIB, "memory.high": "max"}, 236),
        ("0::/", {"memory.max": 256 * MIB, "memory.high": 128 * MIB}, 108),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 256 * MIB, "c/memory.max": MIB}, 236),
        ("0::/", {"memory.max": 256 * MIB, "memory.stat": f"anon {90 * MIB}\nfile {99 * MIB}\nshmem {MIB}"}, 165),
        (V1, {"memory/docker/abc/memory.limit_in_bytes": 256 * MIB, "memory/memory.limit_in_bytes": V1_UNLIMITED}, 236),
        (V1, {"memory/memory.limit_in_bytes": 256 * MIB, "memory/memory.stat": f"total_rss {56 * MIB}"}, 200),
        (V1, {"memory/memory.stat": f"hierarchical_memory_limit {256 * MIB}"}, 236),
        (V1, {"memory/memory.limit_in_bytes": V1_UNLIMITED}, None),
        ("0::/", {"memory.max": "max"}, None),
        ("0::/", {"memory.max": "", "memory.stat": "anon\n\nshmem x"}, None),
        ("nonsense", {}, None),
    ],
)
def test_room_in_a_cgroup(tmp_path, cgroups, files, room_mib):
    rooms = cgroup_rooms(1, machine(tmp_path, cgroups, files))
    assert min((room.size_bytes // MIB for room in rooms), default=None) == room_mib


@pytest.mark.parametrize("used_mib", [60, 500], ids=["first start", "restart beside two full brokers"])
def test_nodes_divide_a_cgroup(tmp_path, monkeypatch, used_mib):
    root = machine(tmp_path, "0::/", {"memory.max": 900 * MIB, "memory.stat": f"anon {used_mib * MIB}"})
    monkeypatch.setattr(memory_limit, "cgroup_rooms", lambda sharers: cgroup_rooms(sharers, root))
    monkeypatch.setattr(memory_limit, "rlimit_rooms", list)
    assert find_room(3) == Room(280 * MIB, "cgroup limit of 900 MiB for 3 brokers")


def test_only_the_rlimits_on_mapped_memory_count(tmp_path, monkeypatch):
    resource = pytest.importorskip("resource")
    root = machine(tmp_path, "", {})
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256 * MIB, resource.RLIM_INFINITY))
    assert list(rlimit_rooms(root)) == [(206 * MIB, "RLIMIT_AS of 256 MiB"), (226 * MIB, "RLIMIT_DATA of 256 MiB")]
    monkeypatch.setattr(resource, "getrlimit", lambda _: (resource.RLIM_INFINITY,) * 2)
    assert not list(rlimit_rooms(root))


@pytest.mark.parametrize(("room_mib", "limit_mib"), [(2000, 1024), (1601, 1024), (1000, 624), (90, 30), (-5, 5)])
def test_default_is_lowered_only_if_it_does_not_fit(caplog, room_mib, limit_mib):
    config, file_bytes = bound_memory(load(), Room(room_mib * MIB, "cgroup limit"))
    assert round(config.int(OPTION) / MIB) == limit_mib
    assert file_bytes > config.int(OPTION) * 9 // 8, "the coordinators' reserve must fit"
    assert ("because of the cgroup limit" in caplog.text) == (limit_mib < 1024)


@pytest.mark.parametrize(("given", "warns"), [(MIB, False), (1 << 30, True), (-1, True)])
def test_limit_of_the_user_is_kept(caplog, given, warns):
    config = load().with_layer(Layer("--set", {OPTION: str(given)}))
    assert bound_memory(config, Room(200 * MIB, "cgroup limit"))[0].int(OPTION) == given
    assert ("it loses all its data" in caplog.text) == warns


class LimitedBroker(BrokerProcess):
    ulimit = ""

    def command(self) -> list[str]:
        return ["sh", "-c", f'{self.ulimit} && exec "$@"', "sh", *super().command()]


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce these rlimits")
@pytest.mark.parametrize("ulimit", ["ulimit -v 262144", "ulimit -d 262144 && ulimit -f 1024"])
def test_broker_under_an_rlimit_rejects_appends_and_keeps_its_data(tmp_path, ulimit):
    broker = LimitedBroker(["up", "--port", "0"], ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log"))
    broker.ulimit = ulimit
    broker.start()
    try:
        servers = broker.wait_ready(60).bootstrap_servers
        with Kafka(servers) as kafka, Raw(servers) as raw:
            topic, count = kafka.topic(), 0
            while append(raw, topic, 900_000) == ErrorCode.NONE:
                count += 1
            assert 40 < count < 200
            assert kafka.offsets(topic) == {0: count}
    finally:
        code = broker.stop()
    assert code == 0
    assert f"Lowered {OPTION}" in broker.tail()
