"""Find the requests for which a chaos fault proves something, and the faults that Apache Kafka could cause for each.

Invariants:
- Only a partition's leader and a group's coordinator inject faults. Other brokers return their real errors.
- NOT_ENOUGH_REPLICAS and REQUEST_TIMED_OUT are possible only with acks=all.
- The write of an idempotent producer is rejected only by a real leader move, which also rejects the batches that are
  pipelined behind it. If only one batch were rejected, the next would be out of order. librdkafka then bumps its epoch
  for all partitions, and the broker cannot recognize the retry of a batch that it wrote in the previous epoch.
- No fault of a write without idempotence is in the `retries` group. Even a rejection can reorder pipelined batches, and
  some clients do not retry by default.
- Writes with acks=0 are never affected, and neither are transactional writes. The client library hides the retries of
  transactional writes from the application, and librdkafka 2.16 hangs in `abort_transaction` if a write fails during
  the abort.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.control.evidence.chaos_plan import ChaosPlan, FaultGroup, Kind
from blumfeld.control.evidence.chaos_schedule import Target, remember
from blumfeld.control.injection.error_injection import affected_partitions, name_of
from blumfeld.control.injection.fault import is_internal_client
from blumfeld.control.injection.request_log import MAX_NAME_LENGTH
from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.replica.partition import Partition

APIS: Final = frozenset(
    {ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.LIST_OFFSETS, ApiKey.OFFSET_COMMIT, ApiKey.TXN_OFFSET_COMMIT, ApiKey.END_TXN}
)
"""The APIs that chaos mode affects or observes."""
MAX_POSITIONS: Final = 10_000
"""The maximum number of (client ID, partition) pairs whose read positions are kept."""
_ALL_ACKS: Final = -1

_NewTarget = Callable[..., Target]


class ChaosTargets:
    """The filter that turns a broker's requests into targets for the chaos schedule."""

    def __init__(self, plan: ChaosPlan) -> None:
        self._plan = plan
        self._lowest_fetched: dict[tuple[str, str, int], int] = {}
        self._looked_up: dict[tuple[str, str, int | None], None] = {}
        """The partitions for which a client has sent ListOffsets, as a consumer without a committed offset does."""

    def find(self, broker: Broker, context: Context, request: Any) -> Target | None:
        """Observe a request, and return it as a target, or None if chaos mode must not affect it."""
        client_id = context.client_id[:MAX_NAME_LENGTH]
        if is_internal_client(client_id) or self._plan.exempts("client", [context.client_id]):
            return None
        connection = context.listener, context.connection_id
        new = partial(Target, api=request.KEY.name, client_id=client_id, connection=connection)
        target = None
        match request.KEY:
            case ApiKey.END_TXN:
                return new(resource=request.transactional_id[:MAX_NAME_LENGTH], rejections=(Kind.COORDINATOR_LOADING,))
            case ApiKey.PRODUCE:
                target = self._write(new, broker, request)
            case ApiKey.FETCH:
                target = self._fetch(new, broker, client_id, request)
            case ApiKey.LIST_OFFSETS:
                for topic, index in affected_partitions(broker, request) or ():
                    remember(self._looked_up, (client_id, topic[:MAX_NAME_LENGTH], index), None, MAX_POSITIONS)
            case _:
                target = self._commit(new, broker, client_id, request)
        if target is None or not self._plan.exempt:
            return target
        topics = {topic for topic, _ in affected_partitions(broker, request) or ()}
        return None if self._plan.exempts("topic", topics) else target

    def _write(self, new: _NewTarget, broker: Broker, request: Any) -> Target | None:
        if request.acks not in (1, _ALL_ACKS) or request.transactional_id:
            return None
        batches = []
        for topic in request.topic_data:
            name = topic.name or name_of(broker, topic.topic_id) or ""
            for data in topic.partition_data:
                if _led_partition(broker, name, data.index) is None or not data.records:
                    return None
                try:
                    batches.append((name, data.index, RecordBatch(data.records)))
                except CorruptBatch:
                    return None
        if not batches:
            return None
        name, index, _ = batches[0]
        is_idempotent = all(batch.has_producer_id for _, _, batch in batches)
        disruptions: tuple[Kind, ...] = (Kind.LOST_RESPONSE,)
        rejections: tuple[Kind, ...] = (Kind.LEADER_MOVE,)
        if request.acks == _ALL_ACKS:
            disruptions += (Kind.TIMEOUT_AFTER_WRITE,)
            rejections += (Kind.NOT_ENOUGH_REPLICAS,)
        if is_idempotent:
            can_move = self._plan.moves_leaders and next_leader(broker, name, index) is not None
            rejections = (Kind.LEADER_MOVE,) if can_move else disruptions[-1:]
        return new(
            resource=name,
            partition=index,
            disruptions=disruptions,
            rejections=rejections,
            group=FaultGroup.RETRIES if is_idempotent else FaultGroup.DUPLICATES,
            contents=tuple(
                (topic, number, batch.producer_id, batch.base_sequence, batch.base_timestamp)
                for topic, number, batch in batches
            ),
        )

    def _fetch(self, new: _NewTarget, broker: Broker, client_id: str, request: Any) -> Target | None:
        """Return a target only if the fetch finds records, because the number of idle fetches depends on timing."""
        target = None
        for topic in request.topics:
            name = topic.topic or name_of(broker, topic.topic_id) or ""
            for item in topic.partitions:
                partition = _led_partition(broker, name, item.partition)
                if partition is None:
                    continue
                key, offset = (client_id, name, item.partition), item.fetch_offset
                remember(self._lowest_fetched, key, min(self._lowest_fetched.get(key, offset), offset), MAX_POSITIONS)
                if target is None and offset < partition.high_watermark:
                    target = new(
                        resource=name,
                        partition=item.partition,
                        rejections=(Kind.LEADER_MOVE,),
                        contents=((client_id, item.partition, offset),),
                    )
        return target

    def _commit(self, new: _NewTarget, broker: Broker, client_id: str, request: Any) -> Target | None:
        """Return a target unless the commit only stores the position at which a group member started."""
        group = request.group_id
        committed = broker.groups.read(group, lambda machine: machine.offsets.of_group(group), lambda error: None)
        if committed is None or self._plan.exempts("group", [group]):
            return None
        advanced, is_doubtful = [], True
        for topic, index, offset in _offsets(broker, request):
            previous, key = committed.get(topic, {}).get(index), (client_id, topic, index)
            if offset <= (0 if previous is None else previous.offset):
                continue
            if previous is not None or self._lowest_fetched.get(key, offset) < offset:
                is_doubtful = False
            elif key in self._looked_up and request.member_id:
                continue
            advanced.append((topic, index, offset))
        if not advanced:
            return None
        return new(
            resource=group[:MAX_NAME_LENGTH],
            disruptions=(Kind.REBALANCE,) if request.member_id else (),
            rejections=(Kind.COORDINATOR_LOADING,),
            contents=tuple(advanced),
            is_doubtful=is_doubtful,  # the records came from another broker, or before chaos mode started, or never
        )


def _offsets(broker: Broker, commit: Any) -> Iterator[tuple[str, int, int]]:
    for topic in commit.topics:
        name = topic.name or name_of(broker, topic.topic_id) or ""
        if broker.image.topics.get(name) is not None:
            yield from ((name, item.partition_index, item.committed_offset) for item in topic.partitions)


def _led_partition(broker: Broker, topic: str, index: int) -> Partition | None:
    partition = broker.replicas.partitions_of(topic).get(index)
    return partition if partition is not None and partition.is_leader else None


def next_leader(broker: Broker, topic: str, index: int) -> int | None:
    """Return an in-sync replica that can take over a partition from this broker, or None if there is none."""
    found = broker.image.topics.get(topic)
    state = None if found is None else found.partitions.get(index)
    if state is None or state.leader != broker.node_id or state.adding_replicas or state.removing_replicas:
        return None
    return min(set(state.isr) - {broker.node_id}, default=None)
