"""Simulates the active controller: the real controller logic on a model of the metadata log.

The log has a committed prefix and an uncommitted tail. `fail_over` loses part of the tail and all in-memory state, as a
real controller failover would.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.cluster.controller.activation import activation_records, feature_records
from blumfeld.cluster.controller.api_table import decider
from blumfeld.cluster.controller.config_rules import ConfigRules
from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.cluster.controller.error_responses import error_response
from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
from blumfeld.cluster.controller.periodic import PeriodicTasks
from blumfeld.cluster.controller.settings import ControllerSettings
from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.cluster.metadata.image import EMPTY_IMAGE, MetadataImage
from blumfeld.config.kafka_config import Config
from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.schema import Record

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

CONTROLLER = 0
CLUSTER_ID = "simulation"
AT_KAFKA_4_0 = 25
SESSION_TIMEOUT_S = 0.6
COMMIT_S = 0.02
"""The maximum commit latency of the metadata quorum."""


@cache
def _rules() -> ConfigRules:
    return ConfigRules(Config(), CONTROLLER)


class Change(NamedTuple):
    """An atomic group of metadata records and the image after applying them."""

    records: list[Record]
    image: MetadataImage


class Controller:
    """The simulated active controller, which responds to a request once its records are committed."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.entropy = SeededEntropy(world.seed + 1)
        self._parts = Random(world.seed)
        self._splits = self._parts.random() < 0.3
        self.settings = ControllerSettings(
            node_id=CONTROLLER,
            cluster_id=CLUSTER_ID,
            configs=_rules(),
            voter_ids=frozenset({CONTROLLER, CONTROLLER + 1}),
            session_timeout_s=SESSION_TIMEOUT_S,
            balance_interval_s=1.5,
            unclean_interval_s=1.0,
            no_op_interval_s=0.25,
            max_changes_per_step=2 if self._splits else 200,
        )
        levels = default_levels() if world.has_eligible_replicas else default_levels(AT_KAFKA_4_0)
        self.features = feature_records(levels)
        self.log: list[Change] = []
        self.committed = 0
        """The number of committed changes in `log`."""
        self.next_offset = 0
        self.epoch = 0
        self.image: MetadataImage = EMPTY_IMAGE
        self.is_up = True
        self._waiting: list[tuple[int, Callable[[Any], None], Any]] = []
        self._take_over()

    @property
    def committed_image(self) -> MetadataImage:
        """The newest metadata image that brokers can see."""
        return self.log[self.committed - 1].image if self.committed else EMPTY_IMAGE

    # Controller epochs

    def _take_over(self) -> None:
        self.epoch += 1
        self.is_up = True
        now = self.world.now
        self.sessions = BrokerSessions(SESSION_TIMEOUT_S, own_id=CONTROLLER)
        self.sessions.start(self.image.cluster, now)
        self.periodic = PeriodicTasks(self.settings, self.sessions, now)
        self._append(activation_records(self.image, in_transaction=False, first=self.features))
        self._run_periodic_tasks(self.epoch)

    def fail_over(self) -> None:
        """Crash the active controller. Uncommitted records may be lost, and pending requests get no response."""
        kept = self.committed + self.world.random.randrange(len(self.log) - self.committed + 1)
        del self.log[kept:]
        self.committed = kept
        self.image = self.committed_image
        self.next_offset = self.image.offset + 1
        self._waiting.clear()
        self.is_up = False
        self.world.after(self.world.random.uniform(0.05, 0.5), self._take_over)
        self.world.metadata_committed()

    def _run_periodic_tasks(self, epoch: int) -> None:
        """Run the periodic tasks: fencing, elections and no-op records."""
        if not self.is_up or epoch != self.epoch:
            return
        now = self.world.now
        for decide in self.periodic.due_tasks(self.image, now, now):
            decision = decide(self._turn(ControllerContext(0)))
            self._append_in_parts(decision)
            if decision.response:
                self.periodic.reschedule(decide, now)
        self.world.after(0.03, lambda: self._run_periodic_tasks(epoch))

    def broker_refuses(self, broker_id: int) -> None:
        """Report that connections to a broker are refused, which shows that its process has exited."""
        if self.is_up:
            self.sessions.mark_unreachable(broker_id, self.world.now)

    # Requests

    def handle(self, request: Any, reply: Callable[[Any], None]) -> None:
        """Handle a request, and respond once all records appended so far are committed."""
        if not self.is_up:
            reply(error_response(request, ErrorCode.NOT_CONTROLLER))
            return
        decide = decider(ApiKey(type(request).KEY))
        assert decide is not None
        context = ControllerContext(type(request).VERSIONS.high)
        decision = decide(self._turn(context), request)
        self._append_in_parts(decision)
        if self.committed == len(self.log):
            reply(decision.response)
        else:
            self._waiting.append((len(self.log), reply, decision.response))

    def _turn(self, context: ControllerContext) -> ControllerState:
        return ControllerState(
            self.image, self.sessions, self.settings, self.entropy, context, self.world.now, self.next_offset
        )

    def _append_in_parts(self, decision: Decision[Any]) -> None:
        """Append a decision's records. Some seeds split non-atomic decisions, so a failover can keep any prefix."""
        records = decision.records
        if decision.atomic or not self._splits:
            self._append(records)
            return
        while records:
            count = self._parts.randint(1, len(records))
            self._append(records[:count])
            records = records[count:]

    def _append(self, records: list[Record]) -> None:
        if not records:
            return
        self.next_offset += len(records)
        self.image = MetadataDelta(self.image).replay_all(records).apply(self.next_offset - 1, self.epoch)
        self.log.append(Change(records, self.image))
        self.periodic.on_append(self.world.now)
        self.world.checks.metadata_appended(self.image)
        length, epoch = len(self.log), self.epoch
        self.world.after(self.world.random.uniform(0.001, COMMIT_S), lambda: self._commit(length, epoch))

    def _commit(self, length: int, epoch: int) -> None:
        if epoch != self.epoch or not self.is_up or length <= self.committed:
            return
        self.committed = length
        due = [entry for entry in self._waiting if entry[0] <= length]
        self._waiting = [entry for entry in self._waiting if entry[0] > length]
        for _, reply, response in due:
            reply(response)
        self.world.metadata_committed()
