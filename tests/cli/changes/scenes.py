"""The states that the rows of `table.py` start from, and how to read them.

A scene's state is a mapping of facts, such as `{"a-0 start": "2"}`. It includes the bystanders that no row may change.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import click
from click.testing import CliRunner, Result

from blumfeld.cli.kafka_tools import TOOLS, run_tool
from blumfeld.cli.main import cli
from blumfeld.node.ports import free_port
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.testing import Cluster
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.launch.brokers import contents

Facts = dict[str, str]
DAY_MS = 86_400_000


class Scene:
    """A state of a running cluster, which `reset` restores from a snapshot."""

    fixture = "single"
    setup: tuple[str, ...] = ()

    def __init__(self, fixtures: Callable[[str], tuple[Cluster, Path]]) -> None:
        self.fixtures = fixtures
        self.cluster, self.data = fixtures(self.fixture)
        # One broker answers all reads, so that the state never appears to go back.
        self.servers = self.cluster.bootstrap_servers.split(",")[0]
        self.variables = {"data": str(self.data)}
        self._is_saved = False

    def run(self, line: str, stdin: str = "") -> Result:
        """Run a command in this process, after replacing each `$name` with one of `variables`."""
        name, *words = shlex.split(re.sub(r"\$(\w+)", lambda found: shlex.quote(self.variables[found[1]]), line))
        runner = CliRunner(env={"KAFKA_BOOTSTRAP_SERVERS": self.servers})
        if name not in TOOLS:
            return runner.invoke(cli, [name, *words], stdin, catch_exceptions=False)
        words += ["--bootstrap-server", self.servers]
        tool = click.Command(name, callback=lambda: sys.exit(run_tool(name, words)))
        return runner.invoke(tool, catch_exceptions=False)

    def do(self, line: str, stdin: str = "") -> str:
        result = self.run(line, stdin)
        assert result.exit_code == 0, f"{line}\n{result.output}"
        return result.stdout

    def json(self, line: str):
        return json.loads(self.do(f"{line} --json"))

    def rows(self, line: str) -> list[list[str]]:
        return [row.split("\t") for row in self.do(line).splitlines()[1:]]

    def write(self, name: str, text: str) -> None:
        path = self.data.with_name(f"{type(self).__name__}-{name}")
        path.write_text(text)
        self.variables[name] = str(path)

    def prepare(self, line: str) -> None:
        """Return to the initial state, and then run `line` unless it is empty."""
        self.reset()
        if line:
            self.do(line)

    def reset(self) -> None:
        self.cluster.restore(type(self).__name__ if self._is_saved else "empty")
        if not self._is_saved:
            self.build()
            self.cluster.snapshot(type(self).__name__)
            self._is_saved = True

    def build(self) -> None:
        for line in self.setup:
            self.do(line)

    def facts(self) -> Facts:
        raise NotImplementedError


class Topics(Scene):
    setup = ("topics create a b ab -c retention.ms=-1 -c segment.ms=9d -c flush.ms=9d",)

    def build(self):
        super().build()
        self.write("one", "flush.ms=5")
        self.write("two", "segment.ms=5")

    def facts(self):
        facts = {}
        for topic, partitions, _ in self.rows("topics"):
            facts[topic] = partitions
            facts |= {f"{topic} {name}": value for name, value in self.json(f"describe {topic}")["configs"].items()}
        return facts


class Clone(Topics):
    def reset(self):
        super().reset()
        source, _ = self.fixtures("trio")
        source.restore("empty")
        for topic in ("c", "d", "cd"):
            source.kafka.topic(topic)
        self.variables |= {"source": source.bootstrap_servers, "target": self.servers}


class Records(Scene):
    """Topic `a` has two partitions, and the others one. Each has records of 1, 2 and 3 January 1970."""

    setup = ("topics create a -p 2 -c retention.ms=-1", "topics create b ab -c retention.ms=-1")

    def build(self):
        super().build()
        for topic, partition in ("a", 0), ("a", 1), ("b", 0), ("ab", 0):
            for day in range(3):
                self.cluster.kafka.produce(topic, "x", partition=partition, timestamp=day * DAY_MS + 1)

    def facts(self):
        starts = {topic: self.cluster.kafka.offsets(topic, -2) for topic in ("a", "b", "ab")}
        return {f"{topic}-{index} start": str(start) for topic in starts for index, start in starts[topic].items()}


class Groups(Records):
    """All offsets are 1. Group `wide` reads every partition, and `g`, `h` and `gh` read only `b`."""

    def build(self):
        super().build()
        for group in ("g", "h", "gh", "wide --topic a --topic ab"):
            self.do(f"groups {group} --reset --topic b --to-offset 1 --execute")
        self.do("topics create g-counts-changelog")
        self.write("one", "a,0,2\n")
        self.write("two", "a,1,2\n")

    def facts(self):
        kafka = self.cluster.kafka
        facts = dict.fromkeys(kafka.topics(), "")
        for group in ("g", "h", "gh", "wide"):
            facts |= {f"{group} {topic}-{index}": str(at) for (topic, index), at in kafka.committed(group).items()}
        return facts


class Members(Scene):
    setup = ("topics create a", "groups g --reset --topic a --to-latest --execute")

    def reset(self):
        super().reset()
        with Raw(self.servers) as raw:
            for name in ("m", "n", "mn"):
                request = ConsumerGroupHeartbeatRequest(
                    group_id="g",
                    member_id=name,
                    member_epoch=0,
                    instance_id=name,
                    rebalance_timeout_ms=60_000,
                    subscribed_topic_names=["a"],
                    topic_partitions=[],
                )
                assert raw.ask(request, 1).error_code == 0

    def facts(self):
        return {instance: "" for _, instance, *_ in self.rows("groups g --members")}


class GroupConfigs(Scene):
    setup = tuple(
        f"config --group {group} --set share.session.timeout.ms=50000 --set consumer.session.timeout.ms=50000"
        for group in "gh"
    )

    def facts(self):
        rows = ((group, *row) for group in "gh" for row in self.rows(f"config --group {group}"))
        return {f"{group} {name}": value for group, name, value, source in rows if source == "group"}


class Transactions(Scene):
    setup = ("topics create a",)

    def reset(self):
        super().reset()
        for name in ("t", "u", "tu"):
            self.cluster.kafka.transaction(name).produce("a", "x")

    def facts(self):
        return {name: "" for name, state, *_ in self.rows("transactions") if state == "Ongoing"}


class Acls(Scene):
    """A fact omits the defaults: `allow`, `all`, `literal` and the host `*`."""

    setup = (
        "acls add ann --topic a --topic b --topic ab --group a --group b --transactional-id a --transactional-id b",
        "acls add ann --delegation-token a --delegation-token b --user-principal User:a --user-principal User:b",
        "acls add ann --cluster",
        "acls add ann bob eve --deny-principal ann --deny-principal bob --topic people",
        "acls add ann --allow-host 127.0.0.2 --allow-host 127.0.0.3 --allow-host * --topic hosts",
        "acls add --deny-principal ann --deny-host 127.0.0.2 --deny-host 127.0.0.3 --deny-host * --topic hosts",
        "acls add ann --producer --idempotent --consumer --topic roles --group roles",
        "acls add ann --topic p",
        "acls add ann --topic p --prefixed",
    )

    def facts(self):
        defaults = ("allow", "all", "literal", "*", "kafka-cluster")
        rules = (" ".join(cell for cell in row if cell not in defaults) for row in self.rows("acls"))
        return {rule.replace("User:", ""): "" for rule in rules}


class Users(Scene):
    setup = tuple(f"users set {name} --password old" for name in ("ann", "bob", "anna"))

    def facts(self):
        return {f"{name} {mechanism}": "" for name, mechanism, _ in self.rows("users")}


class Quotas(Scene):
    setup = (
        *(f"quotas set --{kind} {name} producer_byte_rate=9" for kind in ("user", "client-id") for name in "ab"),
        *(f"quotas set --ip 127.0.0.{host} connection_creation_rate=9" for host in "23"),
        "quotas set --user a --client-id a producer_byte_rate=9 consumer_byte_rate=9 request_percentage=9",
    )

    def facts(self):
        rows = [[cell.strip("-") for cell in row] for row in self.rows("quotas")]
        return {f"{'/'.join(entity)} {quota.split('_')[0]}": f"{float(value):g}" for *entity, quota, value in rows}


class Schemas(Scene):
    def build(self):
        self.cluster.start_registry()
        self.variables["registry"] = self.cluster.registry.url
        for subject, kind in ("a", "int"), ("a", "long"), ("b", "int"), ("ab", "int"):
            self.do(f"schemas register {subject} -", f'"{kind}"')
            self.do(f"schemas compatibility {subject} --set NONE")

    def run(self, line, stdin=""):
        return super().run(f"{line} --registry $registry", stdin)

    def facts(self):
        facts = {"default": self.do("schemas compatibility").strip()}
        for (subject,) in self.rows("schemas list --deleted"):
            facts[f"{subject} level"] = self.do(f"schemas compatibility {subject}").strip()
            for row in self.json(f"schemas list {subject} --deleted"):
                facts[f"{subject} {row['version']}"] = "deleted" if row["deleted"] else "live"
        return facts


class Features(Scene):
    """The single broker was formatted for Apache Kafka 4.2, from where a downgrade to 4.1 can be reverted."""

    def reset(self):
        self.do("features --release 4.2 --execute")

    def facts(self):
        return {name: level for name, level, *_ in self.rows("features")}


class BrokerConfigs(Scene):
    fixture = "trio"
    _BROKERS = ("1", "2", "--all")
    setup = tuple(f"brokers alter {broker} -c log.roll.ms=9d -c log.retention.ms=9d" for broker in _BROKERS)

    def facts(self):
        rows = (
            (broker.strip("-"), *row) for broker in self._BROKERS for row in self.rows(f"brokers describe {broker}")
        )
        own = (row for row in rows if row[0] == "all" or row[3] == "broker")
        return {f"{broker} {name}": value for broker, name, value, _ in own if name.startswith("log.")}


class Loggers(Scene):
    fixture = "trio"

    def reset(self):
        for broker in "12":
            self.do(f"kafka-configs --alter --broker-logger {broker} --add-config blumfeld=WARN")

    def facts(self):
        levels = {broker: self.do(f"kafka-configs --describe --broker-logger {broker}") for broker in "12"}
        return {broker: re.search(r" blumfeld=(\w+)", text)[1] for broker, text in levels.items()}


class Replicas(Scene):
    """Topic `a` has two partitions and `b` one, all on broker 1. Topic `ab` is on broker 3."""

    fixture = "trio"
    setup = (
        "topics create a -p 2 -r 1",
        "topics create b ab -r 1",
        "reassign -t a -t b --replicas 1 --execute",
        "reassign -t ab --replicas 3 --execute",
    )

    def partitions(self):
        topics = {topic: self.json(f"describe {topic}")["partitions"] for topic in ("a", "b", "ab")}
        return {f"{topic}-{each['partition']}": each for topic in topics for each in topics[topic]}

    def facts(self):
        return {name: "+".join(map(str, sorted(each["replicas"]))) for name, each in self.partitions().items()}


class Leaders(Replicas):
    """Broker 1 leads every partition, but broker 2 is preferred."""

    setup = (*Replicas.setup[:2], "reassign -t a -t b -t ab --replicas 1,2 --execute")

    def reset(self):
        super().reset()
        self.do("reassign -t a -t b -t ab --replicas 2,1 --execute --no-wait")
        wait_until(lambda: all(each["replicas"] == [2, 1] for each in self.partitions().values()))

    def facts(self):
        return {name: str(each["leader"]) for name, each in self.partitions().items()}


class Quorum(Scene):
    fixture = "trio"

    def reset(self):
        for node, _, _, address, _ in self.rows("quorum"):
            self.variables.setdefault(f"address{node}", address)
        if "3" not in self.facts():
            self.do("quorum --add 3@$address3")

    def facts(self):
        wait_until(lambda: len(self.rows("quorum")) == 3, "a removed voter is an observer")
        return {node: "" for node, role, *_ in self.rows("quorum") if role != "observer"}


class Faults(Scene):
    """Brokers 1 and 2 have the faults `f` and `g`. `$other` is the data directory of another cluster."""

    fixture = "trio"

    def reset(self):
        self.variables["other"] = str(self.fixtures("single")[1])
        for node in (1, 2):
            control = self.cluster.control(node)
            self.variables[f"control{node}"] = control.url
            control.ask("faults/remove")
            for name in "fg":
                control.ask("faults/add", id=name, client_id="nobody", delay=1)

    def facts(self):
        return {f"{broker} {name}": "" for broker, name, *_ in self.rows("fault list --data $data")}


class Snapshots(Scene):
    """Snapshot `s` has no topics, snapshot `t` has `a`, and the cluster has `a` and `b`."""

    fixture = "trio"
    setup = ("snapshot save s --data $data", "topics create a -r 3", "snapshot save t --data $data", "topics create b")

    def reset(self):
        self.cluster.restore("empty")
        self.build()
        self.variables |= {"other": str(self.fixtures("single")[1]), "control": self.cluster.control(1).url}

    def facts(self):
        return {topic: "" for topic, *_ in self.rows("topics")}


class Disks(Scene):
    """The stopped directories `$x` and `$y`, with stray logs of `a`, `b` and `ab`.

    The facts are the log directories of topics, and whether the other files of each node have changed.
    """

    fixture = "stopped_single"

    def __init__(self, fixtures):
        self.data, self.servers = fixtures(self.fixture), ""
        self.home = self.data.with_name(type(self).__name__)
        self.variables = {name: str(self.home / name) for name in "xy"}

    def reset(self):
        shutil.rmtree(self.home, ignore_errors=True)
        for name in "xy":
            self.copy_to(self.home / name)

    def prepare(self, line):
        super().prepare(line)
        self._original = contents(self.home)

    def copy_to(self, directory):
        shutil.copytree(self.data, directory)
        self.write(f"{directory.name}_config", f"log.dirs={directory / '1'}")

    def facts(self):
        changed = {Path(path).parts for path, _ in contents(self.home).items() ^ self._original.items()}
        facts = {f"{top}/{node if node.isdigit() else 'files'}": "changed" for top, node, *_ in changed}
        return facts | {path.relative_to(self.home).as_posix(): "" for path in self.home.glob("*/*/[a-z]*-0")}


class TrioDisks(Disks):
    fixture = "stopped_trio"


class KafkaDisks(Disks):
    """Two log directories of Apache Kafka 3.6."""

    def copy_to(self, directory):
        with tarfile.open(Path(__file__).parents[2] / "recovery" / "kafka-3.6.1.tar.xz") as tar:
            tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has filters since 3.11.4.
            tar.extractall(directory, [member for member in tar if member.name.startswith("stopped")])
        broker, controller = (f"127.0.0.1:{free_port('127.0.0.1')}" for _ in range(2))
        settings = {
            "log.dirs": (directory / "stopped").rename(directory / "1").as_posix(),
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{broker},CONTROLLER://{controller}",
        }
        self.write(f"{directory.name}_config", "\n".join(f"{name}={value}" for name, value in settings.items()))
