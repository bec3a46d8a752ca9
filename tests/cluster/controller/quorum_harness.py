"""A `QuorumController` on a fake Raft quorum."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.quorum_controller import QuorumController
from blumfeld.cluster.controller.settings import ControllerSettings
from blumfeld.cluster.metadata.loader import MetadataLoader
from blumfeld.cluster.raft.core.voters import ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.listener import BatchTooLargeError, CommittedBatch, LeaderAndEpoch
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.clock import ManualClock
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from tests.cluster.controller.harness import CLUSTER_ID, FEATURES, new_topic, uuid


class Quorum:
    """A fake Raft replica that commits when the test calls `commit`."""

    def __init__(self) -> None:
        self.voters = VoterSet([Voter(ReplicaKey(9), ())])
        self.kraft_version = 1
        self.why_no_upgrade: str | None = None
        self.batches: list[CommittedBatch] = []
        self.log_end_offset = 0
        self.high_watermark = 0
        self.leads_in: int | None = None
        self.resigned: list[int] = []
        self.at_once = False
        self.max_batch_bytes = 1 << 20
        self.listeners: list[Any] = []

    def append(self, records: Sequence[bytes], epoch: int) -> int:
        if epoch != self.leads_in:
            raise RuntimeError("this replica does not lead")
        if sum(map(len, records)) > self.max_batch_bytes:
            raise BatchTooLargeError("too large")
        base = self.log_end_offset
        self.log_end_offset += len(records)
        self.batches.append(CommittedBatch(base, self.log_end_offset - 1, epoch, 0, list(records), 0))
        if self.at_once:
            self.commit()
        return self.log_end_offset - 1

    def resign(self, epoch: int) -> None:
        self.resigned.append(epoch)

    def upgrade(self, epoch: int, *, dry_run: bool = False) -> str | None:
        if self.why_no_upgrade is None and not dry_run:
            self.kraft_version = 1
        return self.why_no_upgrade

    async def handle(self, request: Any, api_version: int | None = None, listener: str | None = None) -> Any:
        return f"{type(request).__name__} answered by the quorum"

    def commit(self, batches: int | None = None) -> None:
        """Commit all appended batches, or only the next `batches` of them."""
        committed = [batch for batch in self.batches if batch.base_offset >= self.high_watermark][:batches]
        self.high_watermark = committed[-1].last_offset + 1 if committed else self.log_end_offset
        for listener in self.listeners:
            listener.on_commit(committed)

    def elect(self, epoch: int) -> None:
        """Make this node the leader. The epoch's first control record commits before listeners are notified."""
        self.leads_in = epoch
        self.batches.append(CommittedBatch(self.log_end_offset, self.log_end_offset, epoch, 0, [], 0))
        self.log_end_offset += 1
        self.commit()
        for listener in self.listeners:
            listener.on_leader_change(LeaderAndEpoch(9, epoch))

    def depose(self, epoch: int) -> None:
        """Make another node the leader and drop the uncommitted batches."""
        self.leads_in = None
        self.batches = [batch for batch in self.batches if batch.last_offset < self.high_watermark]
        self.log_end_offset = self.high_watermark
        for listener in self.listeners:
            listener.on_leader_change(LeaderAndEpoch(8, epoch))


class Harness:
    """A controller with its loader and quorum."""

    def __init__(self, **properties: str) -> None:
        self.clock = ManualClock()
        real = Env.real()
        self.env = Env(self.clock, SeededEntropy(3), real.disk, real.network)
        self.quorum = Quorum()
        self.faults: list[str] = []
        self.loader = MetadataLoader(self.faults.append)
        config = Config([Layer("test", {name.replace("_", "."): value for name, value in properties.items()})])
        settings = ControllerSettings.from_config(config, node_id=9, cluster_id=CLUSTER_ID)
        self.controller = QuorumController(self.env, settings, self.quorum, self.loader, on_fault=self.faults.append)
        self.quorum.listeners = [self.loader, self.controller]

    def active(self) -> Harness:
        self.quorum.elect(1)
        self.quorum.commit()
        return self

    def send(self, request: Any, connection_id: int = -1) -> asyncio.Future[Any]:
        context = ControllerContext(type(request).VERSIONS.high, connection_id=connection_id)
        return asyncio.ensure_future(self.controller.handle(request, context))

    def create(self, *names: str) -> asyncio.Future[Any]:
        return self.send(CreateTopicsRequest(topics=[new_topic(name, 1, 1) for name in names]))

    async def with_broker(
        self, broker_id: int = 1, port: int = 9001, connection_id: int = -1, incarnation: int = 1
    ) -> Harness:
        request = BrokerRegistrationRequest(
            broker_id=broker_id,
            cluster_id=CLUSTER_ID,
            incarnation_id=uuid(100 * incarnation + broker_id),
            listeners=[
                BrokerRegistrationRequest.Listener(name="PLAINTEXT", host="127.0.0.1", port=port, security_protocol=0)
            ],
            features=[
                BrokerRegistrationRequest.Feature(name=name, min_supported_version=low, max_supported_version=high)
                for name, (low, high) in FEATURES.items()
            ],
            rack=None,
            log_dirs=[uuid(1000 + broker_id)],
        )
        registering = self.send(request)
        self.quorum.commit()
        epoch = (await registering).broker_epoch
        beating = self.send(
            BrokerHeartbeatRequest(
                broker_id=broker_id,
                broker_epoch=epoch,
                current_metadata_offset=epoch,
                want_fence=False,
                want_shut_down=False,
            ),
            connection_id,
        )
        self.quorum.commit()
        assert not (await beating).is_fenced
        return self

    def in_transaction(self) -> bool:
        return self.loader.in_transaction

    def is_fenced(self, broker_id: int = 1) -> bool:
        return self.controller.image.cluster.brokers[broker_id].fenced
