"""Count and name a service's effects as its developer would: records, rows and requests. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.checks.crash.verdict.content import PROBE, has_rows, is_topic, place_name
from blumfeld.env.printable import counted

if TYPE_CHECKING:
    from blumfeld.checks.crash.verdict.outcome import Outcome


def effects_in(place: str, count: int) -> str:
    """Return a phrase such as `2 records in invoices` or `1 row in table orders`."""
    preposition = "of" if place == PROBE else "to" if _unit(place) == "request" else "in"
    return f"{counted(count, _unit(place))} {preposition} {_name(place)}"


def affected(outcomes: Sequence[Outcome]) -> tuple[str, bool]:
    """Return a phrase for the effects of some outcomes in all their places, and whether there is only one effect."""
    counts = Counter(outcome.place for outcome in outcomes for _ in outcome.effects)
    return _joined([effects_in(place, count) for place, count in counts.items()]), counts.total() == 1


def missing(outcomes: Sequence[Outcome]) -> str:
    """Return the sentence that says what a service has lost."""
    counts = Counter((o.place, _lost_unit(o.place, effect)) for o in outcomes for effect in o.effects)
    clauses = [
        f"{counted(count, unit)} {'is' if count == 1 else 'are'} missing from {_name(place)}"
        for (place, unit), count in counts.items()
    ]
    offsets = "its input offset is" if counts.total() == 1 else "their input offsets are"
    return f"{_joined(clauses)}, although {offsets} committed."


def _lost_unit(place: str, effect: str) -> str:
    """Return what is lost. An outcome shows an absent effect as it is, and otherwise begins with what should differ."""
    return _unit(place) if effect.startswith(f"{place_name(place)}: ") else "update"


def _unit(place: str) -> str:
    if place == PROBE:
        return "line"
    return "record" if is_topic(place) else "row" if has_rows(place) else "request"


def _name(place: str) -> str:
    return "the output of --probe" if place == PROBE else place_name(place)


def _joined(parts: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))
