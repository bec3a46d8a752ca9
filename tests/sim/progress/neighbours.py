"""Provides clients that never rest, so that a timer never fires if their requests postpone it.

They share the controller, the log cleaners and the only partition of each coordinator with the operations. An operation
that needs a neighbour in its own log or group calls `Actor.keep_busy` itself.
"""

from __future__ import annotations

from itertools import count

from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.groups import commit
from tests.sim.progress.logs import BATCH_BYTES, COMPACTED, write_segments
from tests.sim.progress.transactions import Producer
from tests.sim.progress.world import NEVER_MS, OFFSETS

JOIN_EPOCH, LEAVE_EPOCH = 0, -1


async def start(actor):
    """Start the neighbours as background tasks of `actor`."""
    topic = await actor.create_topic(configs=COMPACTED)
    await write_segments(actor, topic, 2)  # Even the cleaner's first search finds this log dirty.
    numbers = count()

    async def run_transaction():
        producer = Producer(actor, f"-{next(numbers)}")
        await producer.begin(topic)
        await producer.commit()

    async def join_and_leave():
        member = {"group_id": f"{actor.name}-members", "member_id": f"member-{next(numbers)}"}
        subscription = {"rebalance_timeout_ms": NEVER_MS, "subscribed_topic_names": [topic], "topic_partitions": []}
        await actor.request(OFFSETS, ApiKey.CONSUMER_GROUP_HEARTBEAT, member_epoch=JOIN_EPOCH, **member, **subscription)
        await actor.send(OFFSETS, ApiKey.CONSUMER_GROUP_HEARTBEAT, member_epoch=LEAVE_EPOCH, **member)

    actor.keep_busy(run_transaction)
    actor.keep_busy(join_and_leave)
    actor.keep_busy(lambda: commit(actor, f"{actor.name}-{next(numbers)}", topic))
    actor.keep_busy(lambda: actor.produce(topic, actor.batch(size=BATCH_BYTES), acks=1))
    actor.keep_busy(lambda: actor.configure(topic, {"retention.ms": NEVER_MS + next(numbers)}))
