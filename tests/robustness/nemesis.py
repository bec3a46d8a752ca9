"""Injects random faults: broker kills, restarts and pauses, network partitions, elections and lost disks.

Each broker is also a controller. A controller that is removed from the quorum or loses its disk rejoins automatically.
The seed determines the fault types, targets and durations, but not the state of the brokers at those moments.

Invariants:
- When `run` returns, every node is running, unpaused and a voter, and the network is healed.
- A voter is removed or a disk is lost only while all nodes vote with their current directories, because the quorum
  could otherwise lose its majority. Losing a disk also requires all replicas to be in sync.
"""

from __future__ import annotations

import asyncio
import random
import signal
import threading
import time
from collections.abc import Callable
from typing import Any

from blumfeld.env.environment import Env
from blumfeld.launch.processes.broker import StartFailed
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from blumfeld.protocol.primitives import uuid_from_text, uuid_to_text
from blumfeld.protocol.schema import Request
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties
from tests.helpers.waiting import WaitFailed, wait_until
from tests.robustness.history import Fault, History
from tests.robustness.links import HOST
from tests.robustness.proxied import Node, ProxiedCluster

KINDS = (
    "kill",
    "kill the controller",
    "kill a leader",
    "stop",
    "pause",
    "cut both ways",
    "cut one way",
    "isolate",
    "restart all",
    "elect",
    "remove a controller",
    "lose a disk",
)
OVERLAP_PROBABILITY = 0.15
"""The probability of injecting a fault while another one is active or nodes are starting."""
START_S = 0.5
"""The interval between readiness checks of starting nodes."""
REQUEST_TIMEOUT_S = 1.0
CALM_S = 20.0
"""How long to wait until a voter or disk can safely be lost before trying other faults first."""
JOINED_S = 60.0


class Nemesis:
    """The fault injector of one run.

    Args:
        pace: The time scale. At 1, faults are about 0.7 s apart, and pauses and partitions last up to 5 s.
    """

    def __init__(self, cluster: ProxiedCluster, history: History, seed: int, topic: str, pace: float = 1.0) -> None:
        self._cluster = cluster
        self._history = history
        self._rng = random.Random(seed)
        self._topic = topic
        self._pace = pace
        self.rest = 1.0
        """An additional factor for the interval between faults."""
        self._remaining_kinds: list[str] = []
        self._undoing: list[tuple[float, Fault, Callable[[], None]]] = []
        self._undone: list[int] = []
        self._injected_at = 0.0
        self._nodes = list(cluster.nodes.values())

    def run(self, until: Callable[[], bool]) -> None:
        """Inject faults until `until` returns true, then heal them and wait for every node to be ready."""
        next_at = time.monotonic() + 1.0
        while not until():
            now = time.monotonic()
            self._undo(now)
            self._restart_crashed()
            if self._undone and not self._is_starting():
                for index in self._undone:  # A fault ends when all nodes are ready again.
                    self._history.faults[index] = self._history.faults[index]._replace(until=now)
                self._undone.clear()
            if now >= next_at:
                if self._rng.random() < OVERLAP_PROBABILITY or not (self._undoing or self._is_starting()):
                    self._inject()
                    next_at = time.monotonic() + self._pause_s()
                elif self._undoing:
                    next_at = self._undoing[0][0] + self._pause_s()
                else:
                    next_at = now + START_S
            time.sleep(0.02)
        self._undo(float("inf"))
        for node in self._nodes:
            try:
                node.wait_ready()
            except StartFailed as error:
                self._history.broken.append(f"broker {node.id}: {error}")
        if not self._holds_within(self._all_vote, JOINED_S):
            self._history.broken.append(
                f"not all nodes are voters after {JOINED_S:g} s; the voters are {sorted(self._voters())}"
            )

    def _pause_s(self) -> float:
        return self._rng.uniform(0.15, 1.4) * self._pace * self.rest

    def _is_starting(self) -> bool:
        """Return whether any node is still starting, which takes seconds on a busy machine."""
        return any(
            node.process.is_running and not node.is_down and not node.is_paused and node.process.poll_ready() is None
            for node in self._nodes
        )

    def _undo(self, now: float) -> None:
        for entry in [entry for entry in self._undoing if entry[0] <= now]:
            self._undoing.remove(entry)
            _, fault, undo = entry
            undo()
            index = self._history.faults.index(fault)
            self._history.faults[index] = fault._replace(until=time.monotonic())
            self._undone.append(index)

    def _restart_crashed(self) -> None:
        """Record a violation for each broker that exited unexpectedly, and restart it."""
        for node in self._nodes:
            if not node.is_down and not node.process.is_running:
                self._history.broken.append(f"broker {node.id} exited with code {node.process.exit_code}")
                node.start()

    def _inject(self) -> None:
        if not self._remaining_kinds:
            self._remaining_kinds = [*KINDS]
            self._rng.shuffle(self._remaining_kinds)
        kind = self._remaining_kinds.pop()
        healthy = [node for node in self._nodes if not node.is_down and not node.is_paused]
        if not healthy:
            return self._remaining_kinds.insert(0, kind)
        self._injected_at = time.monotonic()
        _INJECTORS[kind](self, kind, healthy)
        return None

    def _record_fault(self, kind: str, what: str, lasts_s: float = 0.0, undo: Callable[[], None] | None = None) -> None:
        now = time.monotonic()
        fault = Fault(kind, what, self._injected_at, now)
        self._history.faults.append(fault)
        if undo is not None:
            self._undoing.append((now + lasts_s, fault, undo))
            self._undoing.sort(key=lambda entry: entry[0])

    # Fault types

    def _kill(self, kind: str, healthy: list[Node]) -> None:
        self._kill_one(kind, self._rng.choice(healthy))

    def _kill_controller(self, kind: str, healthy: list[Node]) -> None:
        victim = self._rng.choice(healthy)
        self._kill_one(kind, self._among(healthy, self._controller()) or victim)

    def _kill_leader(self, kind: str, healthy: list[Node]) -> None:
        victim = self._rng.choice(healthy)
        self._kill_one(kind, self._among(healthy, self._leader()) or victim)

    def _kill_one(self, kind: str, victim: Node) -> None:
        lasts_s = self._rng.choice([0.05, self._rng.uniform(0.3, 2.0)])
        victim.kill()
        self._record_fault(kind, f"broker {victim.id}", lasts_s, victim.start)

    def _stop(self, kind: str, healthy: list[Node]) -> None:
        victim = self._rng.choice(healthy)
        lasts_s = self._rng.uniform(0.05, 1.0)
        code = victim.stop()
        if code not in (0, -signal.SIGTERM):  # SIGTERM may arrive before its handler is installed.
            self._history.broken.append(f"broker {victim.id} exited with code {code} on controlled shutdown")
        self._record_fault(kind, f"broker {victim.id}", lasts_s, victim.start)

    def _pause(self, kind: str, healthy: list[Node]) -> None:
        victim = self._rng.choice(healthy)
        chosen = self._rng.choice([None, self._controller, self._leader])
        lasts_s = self._rng.choice([self._rng.uniform(0.2, 1.0), self._rng.uniform(1.0, 4.5)]) * self._pace
        victim = (self._among(healthy, chosen()) if chosen else None) or victim
        victim.pause()
        self._record_fault(kind, f"broker {victim.id}", lasts_s, victim.resume)

    def _cut_both_ways(self, kind: str, healthy: list[Node]) -> None:
        del healthy
        a, b = self._rng.sample(sorted(self._cluster.nodes), 2)
        self._cut(kind, f"{a} ⇹ {b}", [(a, b), (b, a)])

    def _cut_one_way(self, kind: str, healthy: list[Node]) -> None:
        del healthy
        a, b = self._rng.sample(sorted(self._cluster.nodes), 2)
        self._cut(kind, f"{a} ⇸ {b}", [(a, b)])

    def _isolate(self, kind: str, healthy: list[Node]) -> None:
        del healthy
        alone = self._rng.choice(sorted(self._cluster.nodes))
        others = [n for n in self._cluster.nodes if n != alone]
        self._cut(kind, f"broker {alone}", [pair for n in others for pair in ((alone, n), (n, alone))])

    def _cut(self, kind: str, what: str, directions: list[tuple[int, int]]) -> None:
        links, reset = self._cluster.links, self._rng.random() < 0.3
        for source, target in directions:
            links.do(**{"do": "cut", "from": source, "to": target})
        lasts_s = self._rng.choice([self._rng.uniform(0.3, 1.5), self._rng.uniform(1.5, 5.0)]) * self._pace
        self._record_fault(kind, what, lasts_s, lambda: links.do(do="heal", reset=reset))

    def _restart_all(self, kind: str, healthy: list[Node]) -> None:
        self._undo(float("inf"))
        hard = self._rng.random() < 0.5
        lasts_s = self._rng.uniform(0.05, 0.5)
        if hard:
            for node in self._nodes:
                node.kill()
        else:
            threads = [threading.Thread(target=node.stop) for node in self._nodes]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join(60)
        self._record_fault(kind, "kill -9" if hard else "stop", lasts_s, self._start_all)

    def _start_all(self) -> None:
        for node in self._nodes:
            node.start()

    def _elect(self, kind: str, healthy: list[Node]) -> None:
        self._send(healthy, ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=1000))
        self._record_fault(kind, "preferred leaders")

    def _remove_controller(self, kind: str, healthy: list[Node]) -> None:
        if not self._is_calm(kind, self._all_vote):
            return
        victim = self._among(healthy, self._controller()) if self._rng.random() < 0.5 else None
        victim = victim or self._rng.choice(healthy)
        directory_id = uuid_from_text(self._directory_id(victim) or "")
        self._send(
            healthy, RemoveRaftVoterRequest(cluster_id=None, voter_id=victim.id, voter_directory_id=directory_id)
        )
        self._record_fault(kind, f"broker {victim.id}")

    def _lose_disk(self, kind: str, healthy: list[Node]) -> None:
        if not self._is_calm(kind, lambda: self._all_vote() and all(map(self._knows_all_in_sync, self._nodes))):
            return
        victim = self._rng.choice(healthy)
        victim.kill()
        aside = self._cluster.directory / f"lost-{len(self._history.faults)}"
        self._cluster.data_of(victim.id).rename(
            aside
        )  # Renaming is fast on a busy disk and keeps the data for debugging.
        self._record_fault(kind, f"broker {victim.id}", self._rng.uniform(0.05, 2.0), victim.start)

    def _is_calm(self, kind: str, condition: Callable[[], bool]) -> bool:
        """Heal all faults and wait for `condition`. If it stays false, postpone this fault type and return False."""
        self._undo(float("inf"))
        is_calm = self._holds_within(condition, CALM_S)
        self._injected_at = time.monotonic()
        if not is_calm:
            self._remaining_kinds.insert(0, kind)
        return is_calm

    # Cluster state

    def _among(self, nodes: list[Node], node_id: int | None) -> Node | None:
        return next((node for node in nodes if node.id == node_id), None)

    def _controller(self) -> int | None:
        quorum = self._describe_quorum()
        return None if quorum is None else int(quorum.leader_id)

    def _describe_quorum(self) -> Any:
        topic = DescribeQuorumRequest.Topic
        partition = topic.Partition(partition_index=0)
        response = self._send(
            self._nodes,
            DescribeQuorumRequest(topics=[topic(topic_name="__cluster_metadata", partitions=[partition])]),
        )
        return None if response is None or not response.topics else response.topics[0].partitions[0]

    def _voters(self) -> dict[int, bytes]:
        """Return the directory ID of each voter, by node ID."""
        quorum = self._describe_quorum()
        return {} if quorum is None else {v.replica_id: v.replica_directory_id for v in quorum.current_voters}

    def _holds_within(self, condition: Callable[[], bool], within_s: float) -> bool:
        try:
            return wait_until(condition, timeout_s=within_s, interval_s=0.1)
        except WaitFailed:
            return False

    def _all_vote(self) -> bool:
        """Return whether every node is a voter with its current directory ID."""
        found = {node: uuid_to_text(directory) for node, directory in self._voters().items()}
        return found == {node.id: self._directory_id(node) for node in self._nodes}

    def _directory_id(self, node: Node) -> str | None:
        properties = self._cluster.data_of(node.id) / META_PROPERTIES
        return decode_properties(properties.read_bytes())["directory.id"] if properties.exists() else None

    def _knows_all_in_sync(self, node: Node) -> bool:
        response = self._send([node], MetadataRequest(topics=None))
        return response is not None and all(
            len(partition.isr_nodes) == len(self._nodes) for topic in response.topics for partition in topic.partitions
        )

    def _leader(self) -> int | None:
        response = self._send(self._nodes, MetadataRequest(topics=[MetadataRequest.Topic(name=self._topic)]))
        if response is None or not response.topics[0].partitions:
            return None
        return int(response.topics[0].partitions[0].leader_id)

    def _send(self, nodes: list[Node], request: Request) -> Any:
        async def ask(node: Node) -> Any:
            link = NodeClient(Env.real(), HOST, node.client_port, client_id="nemesis")
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_S):
                    return await link.send(request)
            except (NodeConnectionError, ProtocolError, TimeoutError):
                return None
            finally:
                link.close()

        for node in nodes:
            if not node.is_down and not node.is_paused:
                response = asyncio.run(ask(node))
                if response is not None:
                    return response
        return None


_INJECTORS: dict[str, Callable[[Nemesis, str, list[Node]], None]] = {
    "kill": Nemesis._kill,
    "kill the controller": Nemesis._kill_controller,
    "kill a leader": Nemesis._kill_leader,
    "stop": Nemesis._stop,
    "pause": Nemesis._pause,
    "cut both ways": Nemesis._cut_both_ways,
    "cut one way": Nemesis._cut_one_way,
    "isolate": Nemesis._isolate,
    "restart all": Nemesis._restart_all,
    "elect": Nemesis._elect,
    "remove a controller": Nemesis._remove_controller,
    "lose a disk": Nemesis._lose_disk,
}
assert set(_INJECTORS) == set(KINDS)
