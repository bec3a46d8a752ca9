"""Broker, leader and partition epochs at the active controller. Renewing a broker's session counts as a change.

Apache Kafka: `ClusterControlManager`, `ReplicationControlManager` and `ProducerIdControlManager`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from blumfeld.protocol.messages.assign_replicas_to_dirs import AssignReplicasToDirsRequest
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tests.cluster.controller.harness import Controller, uuid
from tests.epochs.table import Probe, table

DIRECTORIES = [uuid(2001), uuid(2002)]


def cluster(state: str = "active") -> tuple[Controller, int]:
    """Return a controller and the epoch of broker 1, which was elected to lead `orders` before it entered the state."""
    controller = Controller().with_brokers(1, log_dirs=DIRECTORIES).with_brokers(2, 3)
    controller.with_topic("orders", assignments=[[3, 1, 2]])
    controller.fence(3)
    controller.unfence(3)
    epoch = controller.epoch_of(1)
    if state == "fenced":
        controller.fence(1)
    elif state == "stopping":
        controller.heartbeat(1, want_shut_down=True)
    elif state == "unregistered":
        controller.send(UnregisterBrokerRequest(broker_id=1))
    return controller, epoch


def probe(controller: Controller, epoch: int, send: Callable[[int], Any]) -> Probe:
    def snapshot() -> object:
        session = controller.sessions.get(1)
        return controller.offset, session and (session.broker_epoch, session.deadline, session.metadata_offset)

    controller.now += 1  # A renewed session now gets a later deadline.
    return Probe(epoch, send, snapshot)


def assign_directory(controller: Controller, epoch: int) -> Any:
    directory = AssignReplicasToDirsRequest.Directory
    topic = directory.Topic(
        topic_id=controller.topic_id("orders"), partitions=[directory.Topic.Partition(partition_index=0)]
    )
    directories = [directory(id=DIRECTORIES[1], topics=[topic])]
    return controller.send(AssignReplicasToDirsRequest(broker_id=1, broker_epoch=epoch, directories=directories))


@table(
    """
    api                               state                  | -1            n-1           n+1           n
    heartbeat,producer_ids,directory  active,fenced,stopping | STALE_BROKER  STALE_BROKER  STALE_BROKER  ok*
    heartbeat,producer_ids,directory  unregistered           | STALE_BROKER  STALE_BROKER  STALE_BROKER  STALE_BROKER
    alter_partition                   active                 | STALE_BROKER  STALE_BROKER  STALE_BROKER  ok*
    alter_partition                   fenced,stopping        | STALE_BROKER  STALE_BROKER  STALE_BROKER  INVALID
    alter_partition                   unregistered           | STALE_BROKER  STALE_BROKER  STALE_BROKER  STALE_BROKER
    """,
    "AllocateProducerIds.broker_epoch",
    "AlterPartition.broker_epoch",
    "AssignReplicasToDirs.broker_epoch",
    "BrokerHeartbeat.broker_epoch",
)
def broker_epoch(api: str, state: str) -> Probe:
    controller, current = cluster(state)
    requests: dict[str, Callable[[int], Any]] = {
        "heartbeat": lambda epoch: controller.heartbeat(1, broker_epoch=epoch),
        "producer_ids": lambda epoch: controller.send(AllocateProducerIdsRequest(broker_id=1, broker_epoch=epoch)),
        "directory": lambda epoch: assign_directory(controller, epoch),
        "alter_partition": lambda epoch: controller.alter_isr("orders", [1], broker_id=1, broker_epoch=epoch),
    }
    return probe(controller, current, lambda epoch: requests[api](epoch).error_code)


@table(
    """
    field            sender | -1                      n-1                     n+1             n
    leader_epoch     1      | OLD_LEADER              OLD_LEADER              NOT_CONTROLLER  ok*
    leader_epoch     2      | OLD_LEADER              OLD_LEADER              NOT_CONTROLLER  INVALID
    partition_epoch  1      | INVALID_UPDATE_VERSION  INVALID_UPDATE_VERSION  NOT_CONTROLLER  ok*
    partition_epoch  2      | INVALID                 INVALID                 NOT_CONTROLLER  INVALID
    """,
    "AlterPartition.topics.partitions.leader_epoch",
    "AlterPartition.topics.partitions.partition_epoch",
)
def partition_epochs(field: str, sender: int) -> Probe:
    controller, _ = cluster()

    def send(epoch: int) -> Any:
        return controller.alter_isr("orders", [1, 2, 3], broker_id=sender, **{field: epoch}).error_code

    return probe(controller, getattr(controller.partition("orders"), field), send)


@table(
    """
    member | 0                   n-1                 n+1                 n    -1
    1,2,3  | INELIGIBLE_REPLICA  INELIGIBLE_REPLICA  INELIGIBLE_REPLICA  ok*  ok*
    """,
    "AlterPartition.topics.partitions.new_isr_with_epochs.broker_epoch",
)
def isr_member_epoch(member: int) -> Probe:
    controller, _ = cluster()

    def send(epoch: int) -> Any:
        return controller.alter_isr("orders", [1, 2, 3], member_epochs={member: epoch}).error_code

    return probe(controller, controller.epoch_of(member), send)


@table(
    """
    replica | -1             n-1            n          n+1
    1,2     | not_eligible*  not_eligible*  eligible*  not_eligible*
    """,
    "BrokerRegistration.previous_broker_epoch",
)
def previous_broker_epoch(replica: int) -> Probe:
    """A restarted broker stays an eligible leader replica only if its epoch proves a clean shutdown (KIP-966)."""
    controller = Controller(levels={"metadata.version": 25, "eligible.leader.replicas.version": 1}).with_brokers(1, 2)
    controller.with_topic("orders", assignments=[[1, 2]], configs={"min.insync.replicas": "2"})
    controller.advance_time(60)

    def send(epoch: int) -> Any:
        response = controller.register(replica, incarnation=uuid(99), previous_broker_epoch=epoch)
        return response.error_code or ("eligible" if replica in controller.partition("orders").elr else "not_eligible")

    return probe(controller, controller.epoch_of(replica), send)


@table(
    """
    state  | n-1      n                  n+1
    fenced | fenced*  caught_up,active*  caught_up,active*
    """
)
def metadata_offset_in_heartbeat(state: str) -> Probe:
    """A broker's epoch is the offset of its registration, which it must have applied before it is unfenced."""
    controller, current = cluster(state)

    def send(offset: int) -> str:
        response = controller.heartbeat(1, current_metadata_offset=offset)
        return ("caught_up," if response.is_caught_up else "") + ("fenced" if response.is_fenced else "active")

    return probe(controller, current, send)
