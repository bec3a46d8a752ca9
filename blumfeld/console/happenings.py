"""Describe recent cluster events: leader elections, ISR changes, and brokers going offline or online."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.console.visit import Visit

MOST: Final = 20


class Happening(NamedTuple):
    """One cluster event. `at_ms` is its Unix time in milliseconds."""

    at_ms: int
    text: str


async def happenings(visit: Visit, topic: str | None = None) -> list[Happening]:
    """Return the most recent cluster events, newest first. The list is empty without control ports.

    All nodes see the same events, so the node with the longest history is used.
    """
    told = await visit.controls.ask_each("changes", topic=topic, last=MOST)
    longest: list[dict[str, Any]] = max(told.answers.values(), key=len, default=[])
    return [Happening(change["at_ms"], text) for change in reversed(longest) for text in said(change)][:MOST]


def said(change: Mapping[str, Any]) -> Iterator[str]:
    """Yield the sentences that describe one entry of the control port's `changes` endpoint."""
    if "term" in change:
        who = change["controller"]
        yield (
            f"The controller quorum elected a new leader{'' if who is None else f', controller {who},'} in "
            f"epoch {change['term']}."
        )
    elif "broker" in change:
        yield f"Broker {change['broker']} {'is online' if change['lives'] else 'is offline'}."
    else:
        before, where = change["before"], f"{change['topic']}-{change['partition']}"
        if change["leader"] != before["leader"]:
            leader = f"broker {change['leader']} is the leader" if change["leader"] >= 0 else "no leader"
            former = f" (previously broker {before['leader']})" if before["leader"] >= 0 else ""
            yield f"{where}: {leader} in epoch {change['epoch']}{former}."
        lost, back = (
            sorted({*some} - {*others})
            for some, others in ((before["isr"], change["isr"]), (change["isr"], before["isr"]))
        )
        for brokers, text in (lost, "no longer in sync"), (back, "in sync again"):
            if brokers:
                who = f"broker {brokers[0]} is" if len(brokers) == 1 else f"brokers {', '.join(map(str, brokers))} are"
                yield f"{where}: {who} {text}."
