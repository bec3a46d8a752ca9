"""Tests moving the transaction coordinator between Apache Kafka and Blumfeld during transactions.

The partitions of `__transaction_state` are reassigned, so both brokers stay up. The new coordinator must continue
ongoing transactions and complete prepared ones.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from blumfeld.client.admin.transactions import Transactions as TransactionsOf
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.testing import Kafka
from tests.cluster_e2e.helpers import wait_for_markers
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.interop.clients.transactions import ConfluentTransactions, Java, Transactions, read_with_confluent
from tests.interop.kafka_controller import HOST
from tests.interop.mixed_cluster import CONTROLLER, OURS, READY_S, THEIRS, Ports, kafka_broker, nodes, ours
from tests.interop.reassignment import reassign_topic

pytestmark = pytest.mark.java

PAUSABLE = 7
"""A second Blumfeld broker, which holds unreplicated partitions and is paused by the tests."""
LONG_MS = 600_000
LONG_SESSION = {"broker.session.timeout.ms": "600000"}
"""A long session keeps a paused broker the leader. Apache Kafka 4.3 treats a leaderless partition as deleted, and would
complete the transaction without writing its marker there.
"""


class MixedCluster:
    """A cluster with a Blumfeld controller, an Apache Kafka broker and two Blumfeld brokers, one of them pausable."""

    def __init__(self, kafka: Kafka, servers: str, away: BrokerProcess) -> None:
        self.kafka = kafka
        self.servers = servers
        self.away = away

    def coordinate_on(self, broker: int) -> None:
        """Make `broker` the coordinator of every transactional ID."""
        reassign_topic(self.servers.split(",")[0], "__transaction_state", [broker, THEIRS if broker == OURS else OURS])

    def topic(self, name: str, *replicas: int) -> str:
        """Create a single-partition topic on these replicas and wait for its leader."""
        assignment = CreateTopicsRequest.Topic.Assignment(partition_index=0, broker_ids=list(replicas))
        topic = CreateTopicsRequest.Topic(
            name=name, num_partitions=-1, replication_factor=-1, assignments=[assignment], configs=[]
        )
        with Raw(self.servers.split(",")[0], READY_S) as raw:
            assert raw.ask(CreateTopicsRequest(topics=[topic]), 5).topics[0].error_code == 0
        wait_until(lambda: self.kafka.leaders(name) == {0: replicas[0]}, f"topic {name} has a leader")
        return name

    def state_of(self, transactional_id: str) -> str:
        """Return the transaction state that the coordinator reports."""
        found = self.kafka._run(TransactionsOf(self.kafka._cluster).find(transactional_id))
        return "unknown" if found is None else found.state


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    home = tmp_path_factory.mktemp("mixed")
    ports = Ports(CONTROLLER, OURS, THEIRS, PAUSABLE)
    with ExitStack() as stack:
        for node in (CONTROLLER, OURS, PAUSABLE):
            process = stack.enter_context(ours(home, node, {**ports.properties(home, node), **LONG_SESSION}))
        stack.enter_context(kafka_broker(home, ports.properties(home, THEIRS)))
        servers = f"{HOST}:{ports[OURS]},{HOST}:{ports[THEIRS]}"
        kafka = stack.enter_context(Kafka(servers, timeout_s=READY_S))
        wait_until(lambda: nodes(kafka) == {OURS, THEIRS, PAUSABLE}, "all brokers are registered")
        ConfluentTransactions(servers, "creates-the-transaction-state-topic").close()
        yield MixedCluster(kafka, servers, process)


@pytest.fixture(params=[(OURS, THEIRS), (THEIRS, OURS)], ids=["ours-to-theirs", "theirs-to-ours"])
def way(request: pytest.FixtureRequest) -> tuple[int, int]:
    """The first and the second coordinator."""
    found: tuple[int, int] = request.param
    return found


CLIENTS = (ConfluentTransactions, pytest.param(Java, marks=pytest.mark.full))
"""One client per transaction protocol version. Only with the Java client do leaders add partitions (KIP-890)."""


@pytest.mark.parametrize("client", CLIENTS, ids=lambda client: client.name)
def test_ongoing_transactions_continue_on_the_new_coordinator(
    mixed: MixedCluster, way: tuple[int, int], client: type[Transactions]
) -> None:
    name = f"open-{client.name}-{way[0]}"
    topics = [mixed.topic(f"{name}-at-{leader}", leader, other) for leader, other in (way, way[::-1])]
    mixed.coordinate_on(way[0])
    committed, aborted = (client(mixed.servers, f"{name}-{end}", LONG_MS) for end in ("committed", "aborted"))
    for app in (committed, aborted):
        app.begin()
        app.send(topics[0], b"before")
    mixed.coordinate_on(way[1])
    assert mixed.state_of(f"{name}-committed") == "Ongoing"
    for app in (committed, aborted):
        app.send(topics[0], b"after")
        app.send(topics[1], b"after")
    committed.commit()
    aborted.abort()
    wait_for_markers(mixed.kafka, f"{name}-committed", f"{name}-aborted")
    assert read_with_confluent(mixed.servers, topics[0], committed=True) == [b"before", b"after"]
    assert read_with_confluent(mixed.servers, topics[1], committed=True) == [b"after"]
    mixed.coordinate_on(way[0])
    for app in (committed, aborted):
        app.begin()
        app.send(topics[1], b"the next")
        app.commit()
        app.close()
    wait_for_markers(mixed.kafka, f"{name}-committed", f"{name}-aborted")
    assert read_with_confluent(mixed.servers, topics[1], committed=True) == [b"after", b"the next", b"the next"]


@pytest.mark.parametrize("client", CLIENTS, ids=lambda client: client.name)
def test_prepared_transactions_are_completed_by_the_new_coordinator(
    mixed: MixedCluster, way: tuple[int, int], client: type[Transactions]
) -> None:
    name = f"decided-{client.name}-{way[0]}"
    here, away = mixed.topic(f"{name}-here", *way), mixed.topic(f"{name}-away", PAUSABLE)
    mixed.coordinate_on(way[0])
    committed, aborted = (client(mixed.servers, f"{name}-{end}", LONG_MS) for end in ("committed", "aborted"))
    for app, value in ((committed, b"counts"), (aborted, b"does not")):
        app.begin()
        app.send(here, value)
        app.send(away, value)
    mixed.away.signal(signal.SIGSTOP)
    committed.commit()
    aborted.abort()  # both transactions stay prepared, because one partition's leader is paused
    for broker in way:
        mixed.coordinate_on(broker)
        assert mixed.state_of(f"{name}-committed") == "PrepareCommit"
        assert mixed.state_of(f"{name}-aborted") == "PrepareAbort"
    mixed.away.signal(signal.SIGCONT)
    for end, state in (("committed", "CompleteCommit"), ("aborted", "CompleteAbort")):
        wait_until(
            lambda end=end, state=state: mixed.state_of(f"{name}-{end}") == state,
            f"the {end} transaction is complete",
        )
    for topic in (here, away):
        assert read_with_confluent(mixed.servers, topic, committed=True) == [b"counts"]
    for app in (committed, aborted):
        app.begin()
        app.send(here, b"the next")
        app.commit()
        app.close()
    wait_for_markers(mixed.kafka, f"{name}-committed", f"{name}-aborted")
    assert read_with_confluent(mixed.servers, here, committed=True) == [b"counts", b"the next", b"the next"]
