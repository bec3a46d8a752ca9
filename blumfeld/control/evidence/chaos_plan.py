"""The settings of chaos mode: the seed, the selected faults, the exemptions, and the faults to replay.

The command line, the pytest plugin and the brokers all validate their settings with this module, which does no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote

MAX_ITEMS: Final = 1_000
"""The maximum length of each list in a plan."""
NO_FAULTS: Final = "none"
"""The text of a replay that injects nothing."""
ANY_RESOURCE: Final = "*"


class Kind(StrEnum):
    """A failure that a correct Kafka application survives."""

    LOST_RESPONSE = "lost-response"
    TIMEOUT_AFTER_WRITE = "timeout-after-write"
    NOT_ENOUGH_REPLICAS = "not-enough-replicas"
    LEADER_MOVE = "leader-move"
    COORDINATOR_LOADING = "coordinator-loading"
    REBALANCE = "rebalance"


class FaultGroup(StrEnum):
    """The guarantee that a fault tests."""

    RETRIES = "retries"
    """The client library hides the fault, and no record is duplicated or reordered."""
    DUPLICATES = "duplicates"
    """A write without idempotence fails, so its retry can duplicate or reorder records."""
    REBALANCES = "rebalances"
    """A commit fails, and its records are delivered again."""


_KINDS_BY_API: Final[Mapping[str, tuple[Kind, ...]]] = {
    "PRODUCE": (Kind.LOST_RESPONSE, Kind.TIMEOUT_AFTER_WRITE, Kind.NOT_ENOUGH_REPLICAS, Kind.LEADER_MOVE),
    "FETCH": (Kind.LEADER_MOVE,),
    "OFFSET_COMMIT": (Kind.REBALANCE, Kind.COORDINATOR_LOADING),
    "TXN_OFFSET_COMMIT": (Kind.REBALANCE, Kind.COORDINATOR_LOADING),
    "END_TXN": (Kind.COORDINATOR_LOADING,),
}
_SELECTOR: Final = re.compile(r"([a-z-]+):([A-Z_]+):([^:]*):([1-9][0-9]{0,17})")


class Selector(NamedTuple):
    """A fault to replay, written as `KIND:API:RESOURCE:OCCURRENCE`."""

    kind: Kind
    api: str
    resource: str
    """A percent-encoded name, `@N` for the Nth resource that the API was used for, or `*` for every resource."""
    occurrence: int

    def __str__(self) -> str:
        return ":".join(map(str, self))

    @classmethod
    def parse(cls, text: str) -> Selector:
        """Parse a selector. Raises ValueError if it is invalid."""
        found = _SELECTOR.fullmatch(text)
        if found is None:
            raise ValueError(
                f"cannot replay {text!r}: write KIND:API:RESOURCE:OCCURRENCE, such as lost-response:PRODUCE:orders:1"
            )
        kind, api, resource, occurrence = found.groups()
        if kind not in _KINDS_BY_API.get(api, ()):
            valid = ", ".join(f"{kind}:{api}" for api, kinds in _KINDS_BY_API.items() for kind in kinds)
            raise ValueError(f"cannot replay {text!r}: a fault must start with one of {valid}")
        return cls(Kind(kind), api, resource, int(occurrence))

    @classmethod
    def of(cls, fault: Mapping[str, Any]) -> Selector:
        """Return the selector for a fault in a chaos report."""
        return cls(Kind(fault["kind"]), fault["api"], quote(fault["resource"], safe=""), fault["occurrence"])

    def matches_resource(self, name: str, number: int) -> bool:
        """Return whether this selector applies to a resource, given its name and its position in order of use."""
        if self.resource == ANY_RESOURCE or self.resource.startswith("@"):
            return self.resource in (ANY_RESOURCE, f"@{number}")
        return unquote(self.resource) == name


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    """The settings of one run of chaos mode."""

    seed: int
    faults: tuple[str, ...] = ()
    """The selected groups and kinds. If there are none, all faults are selected."""
    exempt: tuple[str, ...] = ()
    """Patterns such as `client:test-*`, `group:audit` and `topic:logs`."""
    replay: tuple[Selector, ...] | None = None
    """The only faults to inject, or None to choose faults with the seed."""

    @classmethod
    def parse(cls, seed: int, faults: object = None, exempt: object = None, replay: object = None) -> ChaosPlan:
        """Create a plan from lists or comma-separated strings. Raises ValueError if a setting is invalid."""
        names, patterns, selectors = split(faults), split(exempt), split(replay)
        for name in names:
            if name not in (*FaultGroup, *Kind):
                raise ValueError(
                    f"unknown chaos fault {name!r}: use a group ({', '.join(FaultGroup)}) or a kind ({', '.join(Kind)})"
                )
        for pattern in patterns:
            if not pattern.startswith(("client:", "group:", "topic:")):
                raise ValueError(f"invalid chaos exemption {pattern!r}: write client:ID, group:ID or topic:NAME")
        parsed = tuple(Selector.parse(text) for text in selectors if text != NO_FAULTS)
        return cls(seed, names, patterns, parsed if selectors or replay == [] else None)

    def lists(self) -> dict[str, list[str]]:
        """Return the settings other than the seed, as arguments for `parse`. Defaults are omitted."""
        replay = [] if self.replay is None else [*map(str, self.replay)] or [NO_FAULTS]
        settings = {"faults": list(self.faults), "exempt": list(self.exempt), "replay": replay}
        return {name: items for name, items in settings.items() if items}

    def selects(self, kind: Kind, group: FaultGroup) -> bool:
        """Return whether a fault is selected by its kind or its group."""
        return not self.faults or kind in self.faults or group in self.faults

    def exempts(self, category: str, names: Iterable[str]) -> bool:
        """Return whether any of the names is exempt. `category` is `client`, `group` or `topic`."""
        return any(fnmatchcase(f"{category}:{name}", pattern) for name in names for pattern in self.exempt)

    @property
    def moves_leaders(self) -> bool:
        """Whether leadership may really move.

        A move affects every client of the partition, including exempt clients and producers without idempotence.
        """
        spares_clients = any(not pattern.startswith("topic:") for pattern in self.exempt)
        return self.selects(Kind.LEADER_MOVE, FaultGroup.DUPLICATES) and not spares_clients


def split(setting: object) -> tuple[str, ...]:
    """Return the distinct items of a setting, which is None, a comma-separated string or a list of such strings."""
    texts = () if setting is None else setting if isinstance(setting, list | tuple) else (setting,)
    if not all(isinstance(text, str) for text in texts):
        raise ValueError(f"a chaos setting must be a string or a list of strings, got {setting!r}")
    items = dict.fromkeys(item.strip() for text in texts for item in re.split(r"[,\n]", str(text)) if item.strip())
    if len(items) > MAX_ITEMS:
        raise ValueError(f"a chaos setting can have at most {MAX_ITEMS} items, got {len(items)}")
    return tuple(items)
