"""Say why a run could not be used, from what the broker and the proxy saw of the service."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from blumfeld.checks.crash.run import INSTANCE_VARIABLE, Run
from blumfeld.checks.crash.verdict.content import has_rows
from blumfeld.control.evidence.events import Member, Write

if TYPE_CHECKING:
    from blumfeld.checks.crash.baseline import Service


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
    if run.service.probe is None and run.service.dependencies and (names := run.service.dependencies.observed):
        return f"{what}, and changed nothing in {' or '.join(names)}. Use inputs that it accepts and has not yet stored"
    if run.service.probe is None:
        return f"{what}. Show its effects with --probe, --postgres or --http{seen(run)}"
    has_old_rows = any(has_rows(content.place) for content in run.idle)
    return f"{what}, and --probe {f'showed no change{reset(run)}' if has_old_rows else 'printed nothing'}"


def seen(run: Run) -> str:
    """Return a further sentence about writes that failed or were never sent, or an empty string."""
    if failed := next((write for write in _writes(run) if write.error), None):
        return f". A write to {failed.topic} failed with {failed.error}"
    if _writes(run) or run.service.probe is not None or run.service.dependencies is not None:
        return ""
    return ". It sent no Produce request; if it needs topics that it does not create, list them in --seed"


def reset(run: Run) -> str:
    """Return a further sentence about state that survives a run."""
    if run.service.reset is not None:
        return ". Check that --reset clears all state outside Kafka"
    return ". If the service keeps state outside Kafka, clear it with --reset"


def unreachable(service: Service) -> str:
    """Return further sentences about the servers that the proxy could not reach, and about locked databases."""
    if (dependencies := service.dependencies) is None:
        return ""
    errors = dict(dependencies.proxy.errors)
    stopped = "".join(f". The proxy for {name} {error}; start that server" for name, error in errors.items())
    return stopped + dependencies.describe_waiting()


def unused_copy(service: Service) -> str:
    """Return further sentences about a service that has not connected to the copy of a database, or an empty string."""
    if not (unused := service.dependencies.unused_copies() if service.dependencies else ()):
        return ""
    return (
        f". It did not connect to the copy of the database that {unused[0]} names. Make it read {unused[0]}, and "
        "connect at its start or for its first input"
    )


def own_port(service: Service) -> str:
    """Return further sentences with a command that gives each instance its own port."""
    script = f'PORT=$((18080 + {INSTANCE_VARIABLE})) exec "$@"'
    command = shlex.join(["sh", "-c", script, "sh", *map(service.redact, service.command)])
    return (
        f". If it needs its own port or directory, derive that from ${INSTANCE_VARIABLE}, which is 1 or 2. For "
        f"example, run the service as `{command}`, where PORT is its variable, such as SERVER_PORT for Spring Boot"
    )


def _writes(run: Run) -> list[Write]:
    return [event for event in run.events if isinstance(event, Write)]
