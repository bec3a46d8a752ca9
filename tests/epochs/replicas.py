"""Leader epochs, followers' broker epochs and fetch session epochs at a partition's replicas.

Apache Kafka: `Partition`, `Replica`, `LeaderEpochFileCache` and `FetchManager`.
"""

from __future__ import annotations

from typing import Any

from blumfeld.broker.api.list_offsets import list_offsets
from blumfeld.broker.api.offset_for_leader_epoch import offset_for_leader_epoch
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from tests.cluster.fake_cluster import TOPIC, FakeCluster, context
from tests.epochs.table import Probe, table

LEADER_EPOCH, LOG_END = 3, 3


class Replica:
    """A replica of a partition that broker 1 leads and broker 2 follows. Request methods return the partition's result.

    Offset 0 has leader epoch 1, and offsets 1 and 2 have epoch 3. The follower has not fetched offset 2 yet.
    """

    def __init__(self, role: str = "leader") -> None:
        self.world = world = FakeCluster(2)
        self.topic_id = world.create_topic([1, 2])
        world.elect(1, [1, 2])
        world[1].produce("a")
        world.elect(1, [1, 2])
        world.elect(1, [1, 2])
        world[1].produce("b")
        world.replicate()
        world[1].produce("c")
        self.node = world[1 if role == "leader" else 2]

    def snapshot(self) -> object:
        partition = self.node.partition()
        return repr(partition), repr(partition.followers)

    def describe_isr(self) -> str:
        return "isr=" + ",".join(map(str, sorted(self.node.partition().isr.committed)))

    def fetch_request(self, fetch_offset: int = 0, **epochs: Any) -> FetchRequest:
        wanted = FetchRequest.Topic.Partition(
            partition=0, fetch_offset=fetch_offset, partition_max_bytes=1000, **epochs
        )
        topic = FetchRequest.Topic(topic_id=self.topic_id, partitions=[wanted])
        return FetchRequest(max_wait_ms=0, min_bytes=0, topics=[topic])

    def consumer_fetch(self, **fields: Any) -> Any:
        return self.node.serve(self.fetch_request(**fields)).responses[0].partitions[0]

    def follower_fetch(
        self, fetch_offset: int = LOG_END, sender: int = 2, broker_epoch: int = -1, **epochs: Any
    ) -> Any:
        request = self.fetch_request(fetch_offset, **epochs)
        request.replica_state = FetchRequest.ReplicaState(replica_id=sender, replica_epoch=broker_epoch)
        return self.node.serve(request).responses[0].partitions[0]

    def non_replica_fetch(self, **fields: Any) -> Any:
        return self.follower_fetch(sender=3, **fields)

    def list_offsets(self, **epochs: Any) -> Any:
        wanted = ListOffsetsRequest.Topic.Partition(partition_index=0, timestamp=-1, **epochs)
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsRequest.Topic(name=TOPIC, partitions=[wanted])])
        response: Any = list_offsets(self.node.broker, context(ApiKey.LIST_OFFSETS, 9), request)
        return response.topics[0].partitions[0]

    def epoch_end(self, leader_epoch: int = LEADER_EPOCH, **epochs: Any) -> Any:
        wanted = OffsetForLeaderEpochRequest.Topic.Partition(partition=0, leader_epoch=leader_epoch, **epochs)
        request = OffsetForLeaderEpochRequest(
            topics=[OffsetForLeaderEpochRequest.Topic(topic=TOPIC, partitions=[wanted])]
        )
        response: Any = offset_for_leader_epoch(self.node.broker, context(ApiKey.OFFSET_FOR_LEADER_EPOCH, 4), request)
        return response.topics[0].partitions[0]


@table(
    """
    api                     role            | -2          0           n-1         n+1         n           -1
    consumer_fetch          leader,follower | ok          OLD_LEADER  OLD_LEADER  NEW_LEADER  ok          ok
    follower_fetch          leader          | ok*         OLD_LEADER  OLD_LEADER  NEW_LEADER  ok*         ok*
    follower_fetch          follower        | NOT_LEADER  OLD_LEADER  OLD_LEADER  NEW_LEADER  NOT_LEADER  NOT_LEADER
    non_replica_fetch       leader          | NOT_LEADER  OLD_LEADER  OLD_LEADER  NEW_LEADER  NEW_LEADER  NOT_LEADER
    list_offsets,epoch_end  leader          | OLD_LEADER  OLD_LEADER  OLD_LEADER  NEW_LEADER  ok          ok
    list_offsets,epoch_end  follower        | OLD_LEADER  OLD_LEADER  OLD_LEADER  NEW_LEADER  NOT_LEADER  NOT_LEADER
    """,
    "Fetch.topics.partitions.current_leader_epoch",
    "ListOffsets.topics.partitions.current_leader_epoch",
    "OffsetForLeaderEpoch.topics.partitions.current_leader_epoch",
)
def current_leader_epoch(api: str, role: str) -> Probe:
    replica = Replica(role)
    request = getattr(replica, api)
    return Probe(LEADER_EPOCH, lambda epoch: request(current_leader_epoch=epoch).error_code, replica.snapshot)


@table(
    """
    role   | -1     0    1    2    3    4
    leader | -1@-1  0@0  1@1  1@1  3@3  -1@-1
    """,
    "OffsetForLeaderEpoch.topics.partitions.leader_epoch",
)
def end_of_epoch(role: str) -> Probe:
    """A cell holds the returned epoch and its end offset."""
    replica = Replica(role)

    def send(epoch: int) -> Any:
        result = replica.epoch_end(epoch)
        return result.error_code or f"{result.leader_epoch}@{result.end_offset}"

    return Probe(LEADER_EPOCH, send, replica.snapshot)


@table(
    """
    api             offset | -1                   0    1    2    3    4
    consumer_fetch  1      | ok                   0@0  ok   1@1  ok   OFFSET_OUT_OF_RANGE
    consumer_fetch  2      | ok                   0@0  1@1  1@1  ok   OFFSET_OUT_OF_RANGE
    follower_fetch  1      | ok*                  0@0  ok*  1@1  ok*  OFFSET_OUT_OF_RANGE
    follower_fetch  3      | ok*                  0@0  1@1  1@1  ok*  OFFSET_OUT_OF_RANGE
    follower_fetch  4      | OFFSET_OUT_OF_RANGE  0@0  1@1  1@1  3@3  OFFSET_OUT_OF_RANGE
    """,
    "Fetch.topics.partitions.last_fetched_epoch",
)
def last_fetched_epoch(api: str, offset: int) -> Probe:
    """A cell such as `1@1` holds the diverging epoch and its end offset."""
    replica = Replica()

    def send(epoch: int) -> Any:
        result = getattr(replica, api)(fetch_offset=offset, last_fetched_epoch=epoch)
        diverging = result.diverging_epoch
        return result.error_code if diverging.epoch < 0 else f"{diverging.epoch}@{diverging.end_offset}"

    return Probe(LEADER_EPOCH, send, replica.snapshot)


@table(
    """
    state                   | n-1         n           n+1  -1
    in_sync,fenced          | NOT_LEADER  ok*         ok*  ok*
    out_of_sync             | NOT_LEADER  joins_isr*  ok*  joins_isr*
    fetched_with_next_epoch | NOT_LEADER  NOT_LEADER  ok*  ok*
    """,
    "Fetch.replica_state.replica_epoch",
)
def follower_broker_epoch(state: str) -> Probe:
    """Apache Kafka differs: it does not check a fenced broker's epoch, or compare with that of the previous fetch."""
    replica = Replica()
    world = replica.world
    world.register(2)
    current = world[2].membership.broker_epoch
    if state in ("out_of_sync", "fenced"):
        world.change(isr=[1])
    if state == "fenced":
        world.fence(2)
    if state == "fetched_with_next_epoch":
        replica.follower_fetch(LOG_END - 1, broker_epoch=current + 1)

    def send(epoch: int) -> Any:
        return replica.follower_fetch(broker_epoch=epoch).error_code or ("joins_isr" if world[1].proposals else "ok")

    return Probe(current, send, replica.snapshot)


@table(
    """
    state  | -2           -1           0             n-1          n              n+1
    open   | FETCH_EPOCH  no_session*  new_session*  FETCH_EPOCH  same_session*  FETCH_EPOCH
    closed | NO_FETCH_ID  no_session   new_session*  NO_FETCH_ID  NO_FETCH_ID    NO_FETCH_ID
    """,
    "Fetch.session_epoch",
)
def session_epoch(state: str) -> Probe:
    replica = Replica()
    request = replica.fetch_request()
    request.session_epoch = 0
    request.session_id = replica.node.serve(request).session_id

    def send(epoch: int) -> Any:
        request.session_epoch = epoch
        response = replica.node.serve(request)
        names = {0: "no_session", request.session_id: "same_session"}
        return response.error_code or names.get(response.session_id, "new_session")

    for epoch in {"open": [1, 2], "closed": [1, 2, -1]}[state]:
        send(epoch)
    sessions = replica.node.broker.fetch_sessions._sessions
    return Probe(3, send, lambda: {session.id: session.epoch for session in sessions.values()})


@table(
    """
    role             leader | n-1      n+1
    leader           1      | isr=1,2  isr=1*
    leader,follower  2      | isr=1,2  isr=2*
    follower         1      | isr=1,2  isr=1*
    """
)
def partition_epoch_in_metadata(role: str, leader: int) -> Probe:
    replica = Replica(role)
    world, partition = replica.world, replica.node.partition()
    world.metadata_blocked = {1, 2}
    world.elect(leader, [leader])

    def send(epoch: int) -> str:
        registration = world.image.topics.partition(replica.topic_id, 0)._replace(partition_epoch=epoch)
        if leader == replica.node.node_id:
            partition.become_leader(registration, world.clock.monotonic())
        else:
            partition.become_follower(registration)
        return replica.describe_isr()

    return Probe(partition.partition_epoch, send, replica.snapshot)


@table(
    """
    field           | n-1    n         n+1
    leader_epoch    | isr=1  isr=1,2*  isr=1
    partition_epoch | isr=1  isr=1,2*  isr=1,2*
    """
)
def alter_partition_response(field: str) -> Probe:
    replica = Replica()
    replica.world.change(isr=[1])
    replica.follower_fetch()
    partition = replica.node.partition()
    result = replica.world.handle_alter_partition(replica.node.isr_queue.next_request()).topics[0].partitions[0]

    def send(epoch: int) -> str:
        setattr(result, field, epoch)
        partition.leader_state.handle_result(partition.isr.proposal, result, replica.world.clock.monotonic())
        return replica.describe_isr()

    return Probe(getattr(partition, field), send, replica.snapshot)


@table(
    """
    role     | n-1         n+1         n
    leader   | OLD_LEADER  NEW_LEADER  ok*
    follower | NOT_LEADER  NOT_LEADER  NOT_LEADER
    """
)
def append_by_a_coordinator(role: str) -> Probe:
    """Apache Kafka has no such check. Its rule for a fetch's leader epoch applies to the leader."""
    replica = Replica(role)
    return Probe(LEADER_EPOCH, lambda epoch: replica.node.produce("d", leader_epoch=epoch).error, replica.snapshot)


@table(
    """
    fetches | n-1         n                     n+1         -1
    0       | OLD_LEADER  OFFSET_NOT_AVAILABLE  NEW_LEADER  OFFSET_NOT_AVAILABLE
    1       | OLD_LEADER  ok                    NEW_LEADER  ok
    """
)
def consumer_fetch_in_a_followers_new_epoch(fetches: int) -> Probe:
    """Apache Kafka differs: its follower serves consumers before a fetch has confirmed its log in the new epoch."""
    replica = Replica("follower")
    replica.world.elect(1, [1, 2])
    replica.world.replicate(rounds=fetches)
    return Probe(
        LEADER_EPOCH + 1, lambda epoch: replica.consumer_fetch(current_leader_epoch=epoch).error_code, replica.snapshot
    )


@table(
    """
    role     | n                          n+1                       n+2
    leader   | same_epoch,progress_kept*  new_epoch,progress_kept*  new_epoch*
    follower | same_epoch*                new_epoch*                new_epoch*
    """
)
def leader_epoch_in_metadata(role: str) -> Probe:
    """Apache Kafka differs: a leader also keeps its followers' progress if it has missed an epoch."""
    replica = Replica(role)
    world, partition = replica.world, replica.node.partition()

    def send(epoch: int) -> str:
        registration = world.image.topics.partition(replica.topic_id, 0)
        registration = registration._replace(leader_epoch=epoch, partition_epoch=partition.partition_epoch + 2)
        if role == "leader":
            is_new = partition.become_leader(registration, world.clock.monotonic())
        else:
            is_new = partition.become_follower(registration)
        has_progress = any(follower.log_end_offset >= 0 for follower in partition.followers.values())
        return ("new_epoch" if is_new else "same_epoch") + (",progress_kept" if has_progress else "")

    return Probe(LEADER_EPOCH, send, replica.snapshot)
