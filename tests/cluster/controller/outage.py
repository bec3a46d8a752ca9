"""A controller whose brokers fail and return with different logs."""

from __future__ import annotations

from typing import Any

from blumfeld.cluster.log_ends import LOG_ENDS_TAG, UNUSABLE, LogEnd, encode_log_end
from blumfeld.cluster.metadata.directories import LOST_DIRECTORY
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.assign_replicas_to_dirs import AssignReplicasToDirsRequest
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatResponse
from tests.cluster.controller.harness import AT_KAFKA_4_0, Controller, uuid
from tests.cluster.controller.requests import UNCLEAN, elect

BROKERS = (1, 2, 3)
BLANK, SHORT, COMPLETE = (-1, 0), (0, 40), (0, 100)
"""Logs, as (epoch of the last record, end offset)."""
NEW_DISK = uuid(5000)


class Outage(Controller):
    """A topic on brokers that report their log ends. A broker whose entry in `logs` is None sends no reports."""

    def __init__(
        self,
        min_in_sync: int = 2,
        replicas: tuple[int, ...] = BROKERS,
        *,
        partitions: int = 1,
        has_elr: bool = True,
        unclean: bool = False,
    ) -> None:
        super().__init__(levels=default_levels() if has_elr else AT_KAFKA_4_0)
        self.logs: dict[int, tuple[int, int] | None] = dict.fromkeys(BROKERS, COMPLETE)
        self.running = set(BROKERS)
        configs = {"min.insync.replicas": str(min_in_sync), "unclean.leader.election.enable": str(unclean)}
        self.with_brokers(*BROKERS).with_topic("orders", assignments=[replicas] * partitions, configs=configs)

    def heartbeat(self, broker_id: int, **changes: Any) -> BrokerHeartbeatResponse:
        log, topic = self.logs[broker_id], self.image.topics.get("orders")
        if log is not None:
            entries = [
                encode_log_end((topic.id, index), LogEnd(partition.leader_epoch, *log))
                for index, partition in (topic.partitions.items() if topic else ())
                if topic and not partition.has_leader
            ]
            changes.setdefault("unknown_tagged_fields", {LOG_ENDS_TAG: b"".join(entries)})
        return super().heartbeat(broker_id, **changes)

    def settle(self) -> None:
        for _ in range(3):
            for broker_id in sorted(self.running):
                self.heartbeat(broker_id)
            self.advance_time(0.5)

    def kill(self, *broker_ids: int) -> None:
        """Kill brokers at the same moment. The controller fences them in the given order."""
        for number, broker_id in enumerate(broker_ids):
            self.running.remove(broker_id)
            self.sessions.mark_unreachable(broker_id, self.now + number / 100)
        self.settle()

    def start(
        self, broker_id: int, log: tuple[int, int] | None, *, clean: bool = False, disk: bytes | None = None
    ) -> None:
        self.logs[broker_id] = log
        response = self.register(
            broker_id,
            incarnation=uuid(100 + self.offset),
            previous_broker_epoch=self.epoch_of(broker_id) if clean else -1,
            log_dirs=[disk or uuid(1000 + broker_id)],
        )
        assert response.error_code == ErrorCode.NONE
        if log is not None and log[0] == UNUSABLE:
            self.assign(broker_id, LOST_DIRECTORY)
        self.running.add(broker_id)
        self.settle()

    def assign(self, broker_id: int, directory: bytes) -> None:
        kind = AssignReplicasToDirsRequest.Directory
        topic = kind.Topic(topic_id=self.topic_id("orders"), partitions=[kind.Topic.Partition(partition_index=0)])
        directories = [kind(id=directory, topics=[topic])]
        epoch = self.epoch_of(broker_id)
        self.send(AssignReplicasToDirsRequest(broker_id=broker_id, broker_epoch=epoch, directories=directories))

    def elect_unclean(self) -> ErrorCode:
        code: ErrorCode = elect(self, UNCLEAN, orders=[0])["orders", 0]
        return code

    @property
    def leader(self) -> int:
        return self.partition("orders").leader
