"""Tests `blumfeld recover` and the failures that it repairs, with real processes."""

from __future__ import annotations

import json
import re
import select
import shutil
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, TopicPartition

from blumfeld.cli.commands.recover import command
from blumfeld.cli.main import cli
from blumfeld.launch.processes.broker import BrokerProcess, StartFailed
from blumfeld.testing.kafka import Kafka
from tests.launch.brokers import contents, failed_start_output, running
from tests.launch.trio import HOST, NODES, READY_S, Trio, voters_known_at

METADATA = "__cluster_metadata-0"
SEGMENT = f"{0:020}.log"
VALUES = [b"coffee", b"tea", b"milk"]


def recover(*arguments: object, exit_code: int = 0, env: dict[str, str] | None = None) -> str:
    result = CliRunner().invoke(command, [*map(str, arguments)], env=env, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def fill(kafka: Kafka, topic: str = "orders") -> None:
    kafka.topic(topic, partitions=len(VALUES))
    for partition, value in enumerate(VALUES):
        kafka.produce(topic, value, partition=partition)


def values(kafka: Kafka, topic: str = "orders") -> list[bytes | None]:
    return [record.value for record in sorted(kafka.consume(topic), key=lambda record: record.partition)]


def flip(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 4
    path.write_bytes(data)


@contextmanager
def started(data: Path, *arguments: str) -> Iterator[str]:
    """Start a data directory on its saved ports and yield its bootstrap servers."""
    process = BrokerProcess(["up", "--data", str(data), *arguments], ready_file=f"{data}.ready", log_file=f"{data}.log")
    process.start()
    try:
        yield process.wait_ready(READY_S).bootstrap_servers
    finally:
        process.stop()


@contextmanager
def serving(data: Path, *arguments: str) -> Iterator[Kafka]:
    with started(data, *arguments) as servers, Kafka(servers, timeout_s=READY_S) as kafka:
        yield kafka


def replace_metadata(data: Path) -> None:
    """Give a single node the metadata of a new cluster, so that its next start renames its logs to stray logs."""
    shutil.rmtree(data / "1" / METADATA)
    logs = [path for path in (data / "1").iterdir() if path.is_dir()]
    for log in logs:
        log.rename(data.parent / log.name)
    with running(data.parent, "--data", str(data)):
        pass
    for log in logs:
        (data.parent / log.name).rename(log)


@pytest.fixture(scope="module")
def killed_broker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    scratch = tmp_path_factory.mktemp("killed")
    with running(scratch, "--data", str(scratch / "data")) as broker:
        fill(broker.kafka)
        broker.process.kill()
    return scratch / "data"


@pytest.fixture
def data(killed_broker: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(killed_broker, tmp_path / "data"))


@pytest.mark.slow
def test_single_broker_reports_a_flipped_bit_and_recover_corrects_it(data: Path, tmp_path: Path) -> None:
    flip(data / "1" / METADATA / SEGMENT, -5)
    damaged = (data / "1" / METADATA / SEGMENT).read_bytes()
    error = failed_start_output("--data", str(data))
    assert "is damaged at byte" in error
    assert "blumfeld recover quorum" in error
    before = contents(data)
    assert "corrected a flipped bit" in recover("quorum", "--data", data)
    assert contents(data) == before
    recover("quorum", "--data", data, "--execute")
    assert [path.read_bytes() for path in data.glob(f"1/{METADATA}/backups/*/{SEGMENT}")] == [damaged]
    with running(tmp_path, "--data", str(data)) as broker:
        broker.kafka.produce("orders", b"water", partition=2)
        assert values(broker.kafka) == [*VALUES, b"water"]
        assert "is in use" in recover("quorum", "--data", data, "--execute", exit_code=1)


@pytest.mark.slow
def test_a_topic_whose_metadata_is_destroyed_is_recreated_from_its_logs(data: Path, tmp_path: Path) -> None:
    segment = data / "1" / METADATA / SEGMENT
    segment.write_bytes(segment.read_bytes().replace(b"orders", bytes(6)))
    assert "Recreate the topic orders" in recover("quorum", "--data", data, "--execute")
    with running(tmp_path, "--data", str(data)) as broker:
        assert values(broker.kafka) == VALUES


@pytest.mark.slow
def test_strays_are_restored_without_replacing_a_live_log(data: Path, tmp_path: Path) -> None:
    replace_metadata(data)
    with running(tmp_path, "--data", str(data)) as broker:
        broker.kafka.topic("orders", partitions=1)
        broker.kafka.produce("orders", b"new")
    assert len(list(data.glob("1/orders-*-stray"))) == len(VALUES)
    assert "orders-0 has records" in recover("strays", "--data", data, "--execute")
    assert "Topic name is invalid" in recover("strays", "--data", data, "-t", "orders", "--as", "../x", exit_code=1)
    recover("strays", "--data", data, "--topic", "orders", "--as", "old-orders", "--execute")
    assert "No stray logs" in recover("strays", "--data", data)
    with running(tmp_path, "--data", str(data)) as broker:
        assert values(broker.kafka) == [b"new", *VALUES[1:]]
        broker.kafka.produce("old-orders", b"more", partition=0)
        assert values(broker.kafka, "old-orders") == [VALUES[0], b"more"]


@pytest.mark.slow
@pytest.mark.parametrize("has_new_id", [False, True], ids=["same topic ID", "new topic ID"])
def test_a_group_resumes_at_its_offsets_after_a_restore(data: Path, tmp_path: Path, has_new_id: bool) -> None:
    def consumer_of(kafka: Kafka) -> Consumer:
        return Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": "shop"})

    with running(tmp_path, "--data", str(data)) as broker, consumer_of(broker.kafka) as consumer:
        broker.kafka.produce("orders", b"unread", partition=0)
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    old_id = (data / "1" / "orders-0" / "partition.metadata").read_text()
    replace_metadata(data)
    with running(tmp_path, "--data", str(data)) as broker:
        if has_new_id:
            broker.kafka.topic("orders", partitions=len(VALUES))
    recover("strays", "--data", data, "--execute")
    with running(tmp_path, "--data", str(data)) as broker, consumer_of(broker.kafka) as consumer:
        assert ((data / "1" / "orders-0" / "partition.metadata").read_text() != old_id) == has_new_id
        assert broker.kafka.committed("shop") == {("orders", 0): 1}
        consumer.assign([TopicPartition("orders", 0)])
        assert consumer.poll(READY_S).value() == b"unread"


@pytest.mark.slow
def test_a_permanent_stray_is_preferred_and_each_cause_is_shown(data: Path, tmp_path: Path) -> None:
    expiring = shutil.copytree(data / "1" / "orders-0", data / "1" / f"orders-1.0-expires-{4 * 10**12}-stray")
    (expiring / "stray-cause").write_text("the leader lacks these uncommitted records\n")
    assert (expiring / SEGMENT).stat().st_size > (data / "1" / "orders-1" / SEGMENT).stat().st_size
    replace_metadata(data)
    with running(tmp_path, "--data", str(data)):
        pass
    output = recover("strays", "--data", data, "--execute")
    assert "expires at 20961002T070640Z). Cause: the leader lacks these uncommitted records" in output
    assert output.count("permanent). Cause: the metadata does not assign the partition") == len(VALUES)
    assert list(data.glob("1/*/stray-cause")) == [expiring / "stray-cause"]
    with running(tmp_path, "--data", str(data)) as broker:
        assert values(broker.kafka) == VALUES


@pytest.mark.slow
def test_the_schemas_topic_is_restored_as_a_compacted_topic(data: Path, tmp_path: Path) -> None:
    stray = shutil.copytree(data / "1" / "orders-0", data / "1" / f"_schemas-0.{'0' * 32}-stray")
    (stray / "partition.metadata").unlink()
    assert "Cause: not recorded" in recover("strays", "--data", data, "--execute")
    with started(data) as servers:
        result = CliRunner().invoke(cli, ["describe", "_schemas", "--bootstrap", servers, "--json"])
    assert json.loads(result.output)["configs"]["cleanup.policy"] == "compact"


@pytest.mark.slow
def test_directory_without_data_is_rejected(tmp_path: Path) -> None:
    assert "no node's data was found" in recover("quorum", "--data", tmp_path, "--execute", exit_code=1)
    assert list(tmp_path.iterdir()) == []
    assert "--data" in recover("strays", exit_code=2)


@pytest.mark.slow
def test_copy_that_links_to_its_original_is_rejected(data: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    shutil.copy(data / "cluster.json", copy)
    (copy / "1").symlink_to(data / "1")
    before = contents(data)
    assert "may belong to the original" in recover("copy", "--data", copy, "--execute", exit_code=1)
    assert contents(data) == before


@pytest.mark.slow
def test_the_only_voter_cannot_rejoin(data: Path) -> None:
    assert "is the only voter" in recover("rejoin", "--data", data, "--execute", exit_code=1)


@pytest.mark.slow
def test_a_cluster_directory_is_copied_and_rebuilt(tmp_path: Path) -> None:
    original, copy = tmp_path / "original", tmp_path / "copy"
    with serving(original, "--brokers", "3", "--port", "0") as kafka:
        fill(kafka)
    shutil.copytree(original, copy)
    with serving(original) as kafka:
        assert "still responds" in recover("quorum", "--data", copy, "--execute", exit_code=1)
        recover("copy", "--data", copy, "--execute")
        with serving(copy) as other:
            other.produce("orders", b"water", partition=2)
            assert values(other) == [*VALUES, b"water"]
        assert values(kafka) == VALUES
    plans = [json.loads((home / "cluster.json").read_text()) for home in (original, copy)]
    assert plans[0]["cluster_id"] != plans[1]["cluster_id"]
    for node in "12":
        shutil.rmtree(original / node)
    report = recover("quorum", "--data", original, "--execute")
    with serving(original) as kafka:
        elect_uncleanly(kafka, report)  # needed if node 3 stopped first and left the ISR
        assert values(kafka) == VALUES
        kafka.wait_until(lambda: has_voters(plans[0]["nodes"][2]["controller_port"], *NODES), timeout=READY_S)


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        ("--brokers", "3", "--user", "alice:secret"),
        pytest.param(("--user", "alice:secret", "--tls"), marks=pytest.mark.full),
        pytest.param(("--brokers", "2", "--set", "listeners=PLAINTEXT://127.0.0.1:19092"), marks=pytest.mark.full),
    ],
    ids=["users", "tls", "listeners"],
)
def test_a_copy_keeps_its_security_and_never_contacts_its_original(tmp_path: Path, options: tuple[str, ...]) -> None:
    original, copy = tmp_path / "original", tmp_path / "copy"

    def run(data: Path, *arguments: str) -> str:
        servers = json.loads(Path(f"{data}.ready").read_text())["bootstrap_servers"]
        login = ["--command-config", str(data / "guard" / "java.properties")] if "--user" in options else []
        result = CliRunner().invoke(cli, [*arguments, "-b", servers, *login])
        assert result.exit_code == 0, result.output
        return result.output

    with started(original, "--port", "0", *options):
        run(original, "produce", "orders", "coffee")
    shutil.copytree(original, copy)
    before = contents(original)
    with ExitStack() as stack:
        nodes = json.loads((original / "cluster.json").read_text())["nodes"]
        ports = [node[key] for node in nodes for key in ("port", "controller_port")]
        listeners = [stack.enter_context(socket.create_server((HOST, port))) for port in ports]
        recover("copy", "--data", copy, "--execute")
        with started(copy):
            assert "coffee" in run(copy, "consume", "orders", "--from-start", "-n", "1")
        assert select.select(listeners, [], [], 0)[0] == []
    assert contents(original) == before


@pytest.mark.slow
def test_a_dry_run_creates_no_file(data: Path) -> None:
    (data / "1" / ".lock").unlink()
    (data / "1" / "orders-0").rename(data / "1" / f"lost-0.{'0' * 32}-stray")
    before = contents(data, exclude=())
    for name in "quorum", "strays", "copy":
        assert "Dry run" in recover(name, "--data", data)
    assert contents(data, exclude=()) == before


@pytest.mark.slow
def test_a_copy_gets_the_new_cluster_id_in_a_separate_metadata_directory(data: Path) -> None:
    (data / "metadata").mkdir()
    shutil.move(data / "1" / METADATA, data / "metadata")
    shutil.copy(data / "1" / "meta.properties", data / "metadata")
    cluster_id = "bbbbbbbbbbbbbbbbbbbbbA"
    setting = f"metadata.log.dir={data / 'metadata'}"
    recover("copy", "--data", data, "--set", setting, "--cluster-id", cluster_id, "--execute")
    assert [cluster_id in path.read_text() for path in data.glob("*/meta.properties")] == [True, True]


@pytest.mark.slow
def test_copy_using_the_metadata_directory_of_its_running_original_is_rejected(tmp_path: Path) -> None:
    setting = f"metadata.log.dir={tmp_path / 'metadata'}"
    with started(tmp_path / "original", "--port", "0", "--set", setting):
        copy = shutil.copytree(tmp_path / "original" / "1", tmp_path / "copy")
        options = ("--set", f"log.dirs={copy}", "--set", setting)
        assert "metadata is in use" in recover("copy", *options, "--execute", exit_code=1)
        assert "is in use by another process" in failed_start_output(*options)


def elect_uncleanly(kafka: Kafka, report: str) -> None:
    assert "--all" not in report
    for advice in re.findall(r"`blumfeld (elect-leaders .*?)`", report):
        result = CliRunner().invoke(cli, [*advice.split(), "-b", kafka.bootstrap_servers])
        assert result.exit_code == 0, result.output


def has_voters(port: int, *expected: int) -> bool:
    return set(voters_known_at(port)) == set(expected)


@pytest.fixture
def trio(tmp_path: Path) -> Iterator[Trio]:
    """Three killed nodes with static voters and the topic `orders`."""
    with Trio(tmp_path, ("PLAINTEXT", "CONTROLLER"), {"controller.quorum.bootstrap.servers": ""}) as trio:
        voters = ",".join(f"{node}@{HOST}:{trio.ports[node, 'CONTROLLER']}" for node in NODES)
        trio.properties["controller.quorum.voters"] = voters
        trio.start()
        trio.wait_ready()
        with client(trio, *NODES) as kafka:
            fill(kafka)
            kafka.wait_until(lambda: len(list(tmp_path.glob("?/orders-?"))) == 9, timeout=READY_S)
        kill(trio, *NODES)
        yield trio


def client(trio: Trio, *nodes: int) -> Kafka:
    return Kafka(",".join(f"{HOST}:{trio.ports[node, 'PLAINTEXT']}" for node in nodes), timeout_s=READY_S)


def kill(trio: Trio, *nodes: int) -> None:
    for node in nodes:
        trio.processes.pop(node).kill()


def variables(trio: Trio, node: int) -> dict[str, str]:
    """Return the node's properties as `KAFKA_*` environment variables."""
    properties = (line.partition("=") for line in trio.write(node).read_text().splitlines())
    return {f"KAFKA_{name.upper().replace('.', '_')}": value for name, _, value in properties if value}


@pytest.mark.slow
def test_a_survivor_serves_alone_and_the_former_voters_return(trio: Trio) -> None:
    shutil.rmtree(trio.home / "2")
    recover("quorum", "--execute", env=variables(trio, 1))
    trio.start(1)
    trio.wait_ready()
    with client(trio, 1) as kafka:
        assert values(kafka) == VALUES
        trio.start(3)
        with pytest.raises(StartFailed, match="recover rejoin"):
            trio.processes[3].wait_ready(READY_S)
        kill(trio, 3)
        assert "still responds" in recover("quorum", "--config", trio.write(3), "--execute", exit_code=1)
        recover("rejoin", "--config", trio.write(3), "--execute")
        assert len(list(trio.home.glob("3/orders-?"))) == len(VALUES)
        trio.start(2, 3)
        trio.wait_ready()
        kafka.wait_until(lambda: has_voters(trio.ports[1, "CONTROLLER"], *NODES), timeout=READY_S)
        kafka.wait_until(lambda: len(kafka.isr("orders", 2)) == 3, timeout=READY_S)
        kafka.produce("orders", b"water", partition=2)
        assert values(kafka) == [*VALUES, b"water"]


@pytest.mark.slow
def test_two_blank_voters_that_start_first_destroy_nothing(trio: Trio) -> None:
    for node in "23":
        shutil.rmtree(trio.home / node)
    metadata = (trio.home / "1" / METADATA / SEGMENT).read_bytes()
    trio.start(2, 3)
    trio.wait_ready()
    trio.start(1)
    trio.wait_ready()
    advice = re.search(r"`blumfeld recover (quorum --metadata (\S+))`", trio.log(1))
    assert advice is not None, trio.log(1)
    assert metadata.startswith(Path(advice[2], SEGMENT).read_bytes())
    assert len(list(trio.home.glob("1/orders-*-stray"))) == len(VALUES)
    kill(trio, *NODES)
    recover(*advice[1].split(), "--config", trio.write(1), "--execute")
    trio.start(1)
    trio.wait_ready()
    with client(trio, 1) as kafka:
        assert values(kafka) == VALUES


@pytest.mark.full
def test_two_blank_voters_wait_for_and_follow_a_running_survivor(trio: Trio) -> None:
    for node in "23":
        shutil.rmtree(trio.home / node)
    trio.start(1)
    trio.wait_for_log(1, "Waiting for a leader of the metadata quorum")
    trio.start(2)
    trio.wait_for_log(2, "does not vote before it has heard from the controllers [3]")
    trio.start(3)
    trio.wait_ready()
    assert list(trio.home.glob("1/*-stray")) == []
    with client(trio, *NODES) as kafka:
        assert values(kafka) == VALUES


@pytest.mark.full
def test_voter_with_damaged_metadata_log_recovers_automatically(trio: Trio) -> None:
    flip(trio.home / "1" / METADATA / SEGMENT, -5)
    trio.start()
    trio.wait_ready()
    assert "The metadata log is damaged" in trio.log(1)
    with client(trio, 1) as kafka:
        assert values(kafka) == VALUES


@pytest.mark.full
def test_a_copy_of_one_node_runs_beside_its_cluster(trio: Trio, tmp_path: Path) -> None:
    (tmp_path / "copy").mkdir()
    shutil.copytree(trio.home / "1", tmp_path / "copy" / "1")
    trio.start()
    # the copy's configuration still lists the original's voters
    with Trio(tmp_path / "copy", trio.listeners, trio.properties) as copy:
        recover("copy", "--config", copy.write(1), "--execute")
        copy.start(1)
        copy.wait_ready()
        trio.wait_ready()
        with client(copy, 1) as other, client(trio, *NODES) as kafka:
            kafka.produce("orders", b"water", partition=2)
            assert values(other) == VALUES
            assert values(kafka) == [*VALUES, b"water"]


@pytest.mark.full
def test_a_stray_replaces_an_empty_partition_while_the_quorum_runs(trio: Trio, data: Path) -> None:
    trio.start()
    trio.wait_ready()
    with client(trio, *NODES) as kafka:
        kafka.topic("restored", partitions=1, replication_factor=1)
        (node,) = kafka.replicas("restored")
        assert trio.processes.pop(node).stop() == 0
        shutil.move(data / "1" / "orders-0", trio.home / str(node) / f"lost-0.{'0' * 32}-stray")
        assert "does not exist" in recover("strays", "--config", trio.write(node), "-t", "lost", "--execute")
        recover("strays", "--config", trio.write(node), "-t", "lost", "--as", "restored", "--execute")
        trio.start(node)
        trio.wait_ready()
        kafka.produce("restored", b"more")
        assert values(kafka, "restored") == [VALUES[0], b"more"]


@pytest.mark.slow
def test_a_partial_restore_of_a_named_topic_fails(killed_broker: Path, tmp_path: Path) -> None:
    data = shutil.copytree(killed_broker, tmp_path / "data")
    for partition in (0, 1):
        shutil.copytree(data / "1" / f"orders-{partition}", data / "1" / f"orders-{partition}.{'a' * 32}-stray")
    shutil.rmtree(data / "1" / "orders-0")
    arguments = ("strays", "--data", data, "--topic", "orders", "--execute")
    assert "Not all stray logs of orders were restored" in recover(*arguments, exit_code=1)
    assert "Nothing to change" in recover(*arguments)
    recover(*arguments, "--as", "rest")
    with serving(data) as kafka:
        assert (values(kafka), values(kafka, "rest")) == (VALUES, VALUES[1:2])


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("copy --dry-run", "cannot be combined"),
        ("copy --cluster-id=", "is empty"),
        ("rejoin --cluster-id=", "is empty"),
        ("rejoin --node 1 --node 2", "more than once"),
        ("quorum --metadata a --metadata b", "more than once"),
        ("strays --topic=", "is empty"),
        ("strays --topic a --as b --as c", "more than once"),
        ("upgrade --data other", "more than once"),
    ],
)
def test_contradictory_and_empty_options_are_refused(tmp_path: Path, arguments: str, error: str) -> None:
    assert error in recover(*arguments.split(), "--data", tmp_path, "--execute", exit_code=2)


@pytest.mark.slow
def test_the_plan_names_a_log_directory_without_data(data: Path, tmp_path: Path) -> None:
    assert "Warning" not in recover("quorum", "--set", f"log.dirs={data / '1'}/")
    plan = recover("quorum", "--set", f"log.dirs={data / '1'},{tmp_path / 'unmounted'}")
    assert f"Warning: {tmp_path / 'unmounted'}, a log directory of node 1, has no data" in plan


@pytest.mark.slow
def test_the_plan_names_topics_that_the_chosen_metadata_lacks(data: Path, tmp_path: Path) -> None:
    with running(tmp_path, "--data", str(tmp_path / "other")) as broker:
        fill(broker.kafka)  # the same name, with another topic ID
    plan = recover("quorum", "--data", data, "--metadata", tmp_path / "other" / "1" / METADATA)
    assert "lacks 1 topic(s) with records on disk, such as orders" in plan


@pytest.mark.slow
def test_the_plan_warns_of_lost_records_unless_it_has_compared_all_voters(tmp_path: Path) -> None:
    with serving(tmp_path / "data", "--brokers", "2", "--port", "0") as kafka:
        fill(kafka)
    assert "Warning" not in recover("quorum", "--data", tmp_path / "data")
    alone = shutil.copytree(tmp_path / "data" / "1", tmp_path / "alone")
    assert "can lose the topics and acknowledged records" in recover("quorum", "--set", f"log.dirs={alone}")
