"""Describe recent cluster events: leader elections, ISR changes, and brokers going offline or online."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.console.visit import Visit

MAX_EVENTS: Final = 20


class ClusterEvent(NamedTuple):
    """One cluster event. `at_ms` is its Unix time in milliseconds."""

    at_ms: int
    text: str


async def recent_events(visit: Visit, topic: str | None = None) -> list[ClusterEvent]:
    """Return the most recent cluster events, newest first.

    The events come from the node that reports the most of them. The list is empty without inspection ports.
    """
    results = await (await visit.inspection()).ask_each("changes", topic=topic, last=MAX_EVENTS)
    longest: list[dict[str, Any]] = max(results.answers.values(), key=len, default=[])
    return [ClusterEvent(change["at_ms"], text) for change in reversed(longest) for text in describe_change(change)][
        :MAX_EVENTS
    ]


def describe_change(change: Mapping[str, Any]) -> Iterator[str]:
    """Yield readable sentences that describe a leader election, ISR change or broker state change.

    `change` is one entry in the response of the control port's `changes` endpoint.
    """
    if "term" in change:
        subject = change["controller"]
        yield (
            f"The controller quorum elected a new leader{'' if subject is None else f', controller {subject},'} in "
            f"epoch {change['term']}."
        )
    elif "broker" in change:
        yield f"Broker {change['broker']} {'is online' if change['lives'] else 'is offline'}."
    else:
        before, topic_partition = change["before"], f"{change['topic']}-{change['partition']}"
        if change["leader"] != before["leader"]:
            leader = f"broker {change['leader']} is the leader" if change["leader"] >= 0 else "no leader"
            former = f" (previously broker {before['leader']})" if before["leader"] >= 0 else ""
            yield f"{topic_partition}: {leader} in epoch {change['epoch']}{former}."
        removed, added = (
            sorted({*first} - {*second})
            for first, second in ((before["isr"], change["isr"]), (change["isr"], before["isr"]))
        )
        for brokers, text in (removed, "no longer in sync"), (added, "in sync again"):
            if brokers:
                subject = (
                    f"broker {brokers[0]} is" if len(brokers) == 1 else f"brokers {', '.join(map(str, brokers))} are"
                )
                yield f"{topic_partition}: {subject} {text}."
