"""Say why the clean runs could not be used, from what the broker saw of the service."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.checks.crash.verdict.content import has_rows
from blumfeld.control.evidence.events import Member, Write

if TYPE_CHECKING:
    from blumfeld.checks.crash.run import Run


def no_fetch(run: Run) -> str:
    """Explain a service that did not read its input."""
    what = f"did not fetch from {' or '.join(run.baseline.topics)} within {run.service.timeout_s:g} s (--timeout)"
    what = f"the service {what if run.instances else 'exited before it fetched any input'}"
    if others := sorted({topic for topic, _ in run.consumption.starts}):
        return f"{what}. It fetched from {', '.join(others)}; name its topic in --input"
    if not run.events:
        return f"{what}. It sent no request to the broker; it must connect to $KAFKA_BOOTSTRAP_SERVERS, or to --port"
    return f"{what}. It reached the broker. If it needs topics that it does not create, list them in --seed"


def no_commit(run: Run) -> str:
    """Explain a service that read its input, but did not commit while it ran."""
    what = f"the service committed no offset within {run.service.timeout_s:g} s"
    if run.consumption.groups:
        return f"{what}, but only at shutdown. Give it more inputs than a batch holds, or a longer --timeout"
    if not any(isinstance(event, Member) for event in run.events):
        return f"{what}, and uses no consumer group. Only a service that commits its offsets to Kafka can be checked"
    return f"{what}, although it joined a group{seen(run)}"


def no_effect(run: Run) -> str:
    """Explain a service that committed its input without a visible effect."""
    what = "the service wrote no records for its input"
    if ignored := sorted({event.topic for event in _writes(run)} & {*run.service.ignored_topics}):
        return f"{what}, apart from those in {', '.join(ignored)}, which --ignore-topic leaves out"
    if run.service.probe is None:
        return f"{what}. Show its effects with --probe{seen(run)}"
    has_old_rows = any(has_rows(content.place) for content in run.idle)
    return f"{what}, and --probe {f'showed no change{reset(run)}' if has_old_rows else 'printed nothing'}"


def seen(run: Run) -> str:
    """Return a further sentence about writes that failed or were never sent, or an empty string."""
    if failed := next((write for write in _writes(run) if write.error), None):
        return f". A write to {failed.topic} failed with {failed.error}"
    if _writes(run) or run.service.probe is not None:
        return ""
    return ". It sent no Produce request; if it needs topics that it does not create, list them in --seed"


def reset(run: Run) -> str:
    """Return a further sentence about state that survives a run."""
    if run.service.reset is not None:
        return ". Check that --reset clears all state outside Kafka"
    return ". If the service keeps state outside Kafka, clear it with --reset"


def _writes(run: Run) -> list[Write]:
    return [event for event in run.events if isinstance(event, Write)]
