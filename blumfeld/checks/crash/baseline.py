"""What the user specified about a service, and what the clean runs have shown."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.checks.crash.verdict.content import is_topic

if TYPE_CHECKING:
    from blumfeld.checks.crash.dependencies.servers import Dependencies
    from blumfeld.checks.crash.inputs import Input
    from blumfeld.checks.crash.verdict.expectation import Expectation
    from blumfeld.checks.crash.verdict.fields import Effect
    from blumfeld.checks.crash.verdict.outcome import Evidence
    from blumfeld.checks.crash.verdict.record import Partition


@dataclass(frozen=True, slots=True)
class Service:
    """The options that describe the service."""

    command: Sequence[str]
    probe: str | None
    reset: str | None
    is_exactly_once: bool
    timeout_s: float
    ignored_topics: Sequence[str] = ()
    ignored_fields: Sequence[str] = ()
    dependencies: Dependencies | None = None
    redact: Callable[[str], str] = str
    """Hides the known passwords in text that is shown or kept."""


class Target(NamedTuple):
    """The input at which a fault is aimed, one of its effects if that is known, and the inputs that arrive with it."""

    input: int
    effect: Effect | None
    burst: Sequence[int]


@dataclass(slots=True)
class Baseline:
    """The behaviour of a service without faults. Inputs are given as indexes into `inputs`."""

    inputs: Sequence[Input]
    evidence: Evidence
    start_s: float = 0.0
    """The time from the start of the service to its first fetch."""
    gap_s: float = 0.0
    """The longest wait for the next effect."""
    commit_s: float = 0.0
    """The time from feeding all inputs to their last commit."""
    first_groups: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """For each topic that the service commits, the groups that did so in the first run."""
    groups: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Those of them that the second run had too."""
    has_random_groups: bool = False
    uncommitted: Mapping[Partition, int] = field(default_factory=dict)
    """The number of records at the end of each partition that the service does not commit, such as filtered ones."""
    waits_for_batches: bool = False
    """Whether the service commits its last inputs only when it stops."""
    has_transactions: bool = False
    transactional_topics: frozenset[str] = frozenset()
    ignores_sigterm: bool = False
    dependencies: Mapping[str, Sequence[str]] | None = None
    """For each input topic, the dependencies that get requests for it. It is None if the user has named none."""
    stays_stuck: bool = False
    """Whether waiting for a lock to expire has already been in vain."""
    has_lost: bool = False
    """Whether a loss was already confirmed, so that later runs need not wait as long for missing effects."""

    @property
    def expectation(self) -> Expectation:
        return self.evidence.expectation

    @property
    def topics(self) -> list[str]:
        """The input topics, in the order in which they are fed."""
        return list(dict.fromkeys(item.topic for item in self.inputs))

    @property
    def outputs(self) -> list[str]:
        """The topics in which the inputs have effects."""
        return sorted({effect.content.place for effect in self.expectation.caused if is_topic(effect.content.place)})

    @property
    def effectful(self) -> list[int]:
        """The inputs that own an effect, or all inputs if no effect names one."""
        owned = {index for _, owner in self.expectation.caused if owner for index in owner.inputs}
        return sorted(owned) or list(range(len(self.inputs)))

    def inputs_of(self, topic: str) -> list[int]:
        """Return the inputs of one topic."""
        return [index for index, item in enumerate(self.inputs) if item.topic == topic]

    def target(self, *, topic: str | None = None, output: str | None = None) -> Target:
        """Choose an input from the middle of `topic`, or one with an effect in `output`.

        The last input of a row or a total is preferred, because a later one could overwrite the damage. The burst
        leaves out the last effectful input of each partition, whose effect later shows that redeliveries are complete.
        """
        effects = [effect for effect in self.expectation.caused if output in (None, effect.content.place)]
        owned = {effect.owner.inputs[-1]: effect for effect in effects if effect.owner}
        indexes = self.inputs_of(topic or self.inputs[max(owned, default=-1)].topic)
        effectful = sorted({*indexes} & {*self.effectful}) or indexes
        last = {self.inputs[index].partition: index for index in effectful}
        burst = [index for index in indexes if index < last.get(self.inputs[index].partition, -1)]
        shared = {owner.inputs[-1] for _, owner in effects if owner and owner.is_shared}
        candidates = sorted(shared & {*indexes}) or sorted(owned.keys() & indexes) or effectful
        early = [index for index in candidates if index in burst]
        index = early[0 if self.waits_for_batches else len(early) // 2] if early else candidates[0]
        return Target(index, owned.get(index), burst if early else indexes)
