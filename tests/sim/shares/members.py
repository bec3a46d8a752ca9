"""Simulates a share group member that acquires and acknowledges records, and is sometimes slow or crashes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.broker.share.acquisition import Acquired, AcquireRequest
from blumfeld.broker.share.delivery_state import ACCEPT, GAP, REJECT, RELEASE, RENEW, Acknowledgement
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from tests.sim.shares.leader import Leader
    from tests.sim.shares.world import World

_IDLE_MS = 200


class Member:
    """A share consumer that restarts with a new member ID after each crash."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self._lives = 0

    @property
    def id(self) -> str:
        return f"{self.name}{self._lives}"

    def begin(self) -> None:
        """Fetch from a current or stale leader."""
        world, random = self.world, self.world.random
        leader = world.known_leader()
        wanted = AcquireRequest(self.id, random.choice((1, 3, 500)), random.choice((1, 10, 500)), random.random() < 0.3)
        acquired = leader.fetch(wanted)
        if not acquired:
            world.after(_IDLE_MS, self.begin)
            return
        offsets = [o for part in acquired for o in range(part.first, part.last + 1) if o not in world.topic.holes]
        world.note(self.id, "gets", acquired, "of leader", leader.epoch)
        world.checks.deliver(offsets, by_leader=leader is world.leader)
        if world.should_inject("member died"):
            if random.random() < 0.5:
                world.after(random.randrange(500), lambda member=self.id: leader.release(member))
            self._lives += 1
            world.after(random.randrange(2_000), self.begin)
        elif world.should_inject("response lost"):
            world.after(random.randrange(2_000), self.begin)
        else:
            slow = world.should_inject("member slow")
            world.after(
                random.randrange(3 * world.limits.lock_duration_ms if slow else 200),
                lambda: self._end(leader, acquired),
            )

    def _end(self, leader: Leader, acquired: list[Acquired]) -> None:
        """Acknowledge all acquired records in one request, per offset if their types differ."""
        world = self.world
        acknowledgements, types_by_offset, to_renew = [], {}, []
        usual = world.random.choices((ACCEPT, RELEASE, REJECT, RENEW), (12, 2, 1, 1))[0]
        if world.is_healed:
            usual = ACCEPT
        for part in acquired:
            offsets = range(part.first, part.last + 1)
            is_one_kind = usual != RENEW and world.random.random() < 0.5 and world.topic.holes.isdisjoint(offsets)
            kinds = [usual] if is_one_kind else [self._kind(offset, usual) for offset in offsets]
            acknowledgements.append(Acknowledgement(part.first, part.last, kinds))
            types_by_offset.update(zip(offsets, kinds * len(offsets) if is_one_kind else kinds, strict=True))
            if RENEW in kinds:
                to_renew.append(part)
        accepted = [offset for offset, kind in types_by_offset.items() if kind == ACCEPT]
        rejected = [offset for offset, kind in types_by_offset.items() if kind == REJECT]
        world.checks.record_acknowledgements(accepted, rejected)
        # The leader ignores an acknowledgement below its start offset, but confirms it.
        start = 0 if leader.deliveries is None else leader.deliveries.start

        def on_response(error: ErrorCode) -> None:
            world.note(self.id, "said", acknowledgements, "→", error.name)
            if error is ErrorCode.NONE:
                world.count("confirmed")
                world.checks.confirm(accepted + rejected)
                world.checks.must_queue.update(offset for offset in rejected if offset >= start)
            if error is ErrorCode.NONE and to_renew:
                world.count("renewed")
                left = [Acquired(o, o, 1) for o, kind in types_by_offset.items() if kind == RENEW]
                world.after(world.random.randrange(200), lambda: self._end(leader, left))
            else:
                world.after(world.delay_ms(), self.begin)

        leader.acknowledge(self.id, acknowledgements, on_response)

    def _kind(self, offset: int, usual: int) -> int:
        if offset in self.world.topic.holes:
            return GAP
        if self.world.is_healed:
            return ACCEPT
        return self.world.random.choice((usual, usual, usual, ACCEPT, RELEASE, REJECT))
