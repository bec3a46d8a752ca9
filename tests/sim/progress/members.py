"""Provides group members that work, hang or die. A working member rejoins after any error, and a hung one never."""

from __future__ import annotations

import asyncio

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import uuid_to_text
from tests.sim.progress.world import NEVER_MS, OFFSETS, SESSION_MS

HEARTBEAT_S = 1.0
REBALANCE_MS = 2_000
CLASSIC_PROTOCOLS = {"protocol_type": "progress", "protocols": [{"name": "all", "metadata": b""}]}
FENCING_ERRORS = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND)


class Member:
    """A member of the actor's group.

    Attributes:
        owned: Its partitions of `topic`.
        is_stuck: Whether it keeps sending heartbeats, but takes no part in a rebalance.
    """

    def __init__(self, actor, topic, rebalance_timeout_ms=NEVER_MS):
        self.owned = set()
        self.is_stuck = False
        self._actor = actor
        self._topic = topic
        self._rebalance_timeout_ms = rebalance_timeout_ms
        self._task = actor.in_background(self._run())

    def die(self):
        self._task.cancel()

    async def require_partitions(self, count):
        await self._actor.require(f"a member owns {count} partitions", lambda: len(self.owned) == count)

    async def _send(self, key, **fields):
        return await self._actor.send(OFFSETS, key, group_id=self._actor.name, member_id=self.id, **fields)


class ClassicMember(Member):
    """A member that owns all partitions if it is alone in its generation, and otherwise none."""

    skips_sync = False
    """Whether it gets stuck between its next JoinGroup and SyncGroup."""

    async def _run(self):
        self.id = ""
        while not self.is_stuck:
            self.owned = set()
            joined = await self._join()
            self.is_stuck = self.skips_sync
            if self.is_stuck or await self._sync(joined):
                await self._send_heartbeats(joined.generation_id)

    async def _join(self):
        while True:
            response = await self._send(
                ApiKey.JOIN_GROUP,
                session_timeout_ms=SESSION_MS,
                rebalance_timeout_ms=self._rebalance_timeout_ms,
                **CLASSIC_PROTOCOLS,
            )
            error = response.error_code if response else ErrorCode.NETWORK_EXCEPTION
            if error in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED):
                self.id = response.member_id
            elif error == ErrorCode.UNKNOWN_MEMBER_ID:
                self.id = ""
            else:
                await asyncio.sleep(HEARTBEAT_S)
            if not error:
                return response

    async def _sync(self, joined):
        assignments = [{"member_id": member.member_id, "assignment": b"any"} for member in joined.members]
        response = await self._send(
            ApiKey.SYNC_GROUP,
            generation_id=joined.generation_id,
            protocol_type="progress",
            protocol_name="all",
            assignments=assignments,
        )
        if response is None or response.error_code:
            await asyncio.sleep(HEARTBEAT_S)
            return False
        if len(joined.members) == 1:
            self.owned = set(self._actor.world.image.topics.get(self._topic).partitions)
        return True

    async def _send_heartbeats(self, generation):
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            response = await self._send(ApiKey.HEARTBEAT, generation_id=generation)
            must_rejoin = response and response.error_code and not ErrorCode(response.error_code).retriable
            if must_rejoin and not self.is_stuck:
                return


class HeartbeatingMember(Member):
    """A member of a group whose coordinator computes the assignment. Subclasses implement the protocol."""

    def __init__(self, actor, *arguments):
        super().__init__(actor, *arguments)
        self.epoch = 0
        self.id = uuid_to_text(actor.world.random.randbytes(16))

    async def _run(self):
        while True:
            response = await self._send(self.KEY, member_epoch=self.epoch, **self._fields(is_joining=not self.epoch))
            if response and response.error_code in FENCING_ERRORS:
                if self.is_stuck:
                    return
                self.epoch, self.owned = 0, set()
            elif response and not response.error_code:
                self.epoch = response.member_epoch
                assignment = self._assignment(response)
                if assignment is not None and not self.is_stuck:
                    self.owned = {partition for entry in assignment for partition in entry.partitions}
            await asyncio.sleep(HEARTBEAT_S if self.owned or self._actor.is_prepared.is_set() else 0.2)

    def _assignment(self, response):
        return response.assignment and response.assignment.topic_partitions


class ConsumerMember(HeartbeatingMember):
    KEY = ApiKey.CONSUMER_GROUP_HEARTBEAT

    def _fields(self, *, is_joining):
        owned = [{"topic_id": self._topic, "partitions": sorted(self.owned)}] if self.owned else []
        return {
            "rebalance_timeout_ms": self._rebalance_timeout_ms,
            "subscribed_topic_names": [self._topic],
            "topic_partitions": owned,
        }


class ShareMember(HeartbeatingMember):
    KEY = ApiKey.SHARE_GROUP_HEARTBEAT

    def _fields(self, *, is_joining):
        return {"subscribed_topic_names": [self._topic]}


class StreamsMember(HeartbeatingMember):
    KEY = ApiKey.STREAMS_GROUP_HEARTBEAT

    def _fields(self, *, is_joining):
        topology = {"subtopologies": [{"subtopology_id": "0", "source_topics": [self._topic]}]}
        return {
            "rebalance_timeout_ms": self._rebalance_timeout_ms,
            "process_id": self.id,
            "topology": topology if is_joining else None,
            "active_tasks": [{"subtopology_id": "0", "partitions": sorted(self.owned)}] if self.owned else [],
            "standby_tasks": [],
            "warmup_tasks": [],
        }

    def _assignment(self, response):
        return response.active_tasks
