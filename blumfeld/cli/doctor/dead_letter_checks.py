"""The check of share groups' dead letter queues (KIP-1191), for `blumfeld doctor`.

A broker archives the records that it cannot write to a queue, so a group with an unusable queue loses its dead letters.
Queues without a leader or with too few in-sync replicas are left to the replication checks.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.cli.common.advice import advice
from blumfeld.cli.doctor.replication_checks import MAX_NAMED, Problem
from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.features import describe_features
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.config.dead_letters import AUTO_CREATE, COPY_RECORDS, PREFIX, TOPIC_ENABLE, queue_name_error
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.env.printable import join_first, printable, quote
from blumfeld.protocol.dead_letters import OVER_LIMIT, Origin
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.records import Record, build_batch

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_TOPIC_KEYS: Final = (TOPIC_ENABLE, "cleanup.policy", "max.message.bytes")
_Values = Mapping[str, str | None]


async def check_dead_letter_queues(cluster: ClusterClient, options: str) -> list[Problem]:
    """Return each problem once, with the groups that it affects. `options` is appended to each suggested command."""
    groups: defaultdict[Problem, list[str]] = defaultdict(list)
    try:
        async for group, problem in _find_problems(cluster, options):
            groups[problem].append(repr(group))
    except (ClientError, NodeConnectionError, ProtocolError) as error:
        return [_not_checked(str(error))]
    problems = []
    for problem, names in groups.items():
        problems.append(problem._replace(found=f"group(s) {join_first(names, MAX_NAMED)}: {problem.found}"))
    return problems


async def _find_problems(cluster: ClusterClient, options: str) -> AsyncIterator[tuple[str, Problem]]:
    configs = Configs(cluster)
    feature = next((each for each in await describe_features(cluster) if each.name == "share.version"), None)
    if feature is None or feature.highest < 2 or not (names := await configs.configured_groups()):
        return
    groups = await configs.describe_many(ConfigResourceType.GROUP, names, (DEAD_LETTER_TOPIC, COPY_RECORDS))
    broker: _Values = {}
    for group in sorted(names):
        if group not in groups:
            yield group, _not_checked("the client may not describe the group's configs")
        if not (queue := (groups.get(group, {}).get(DEAD_LETTER_TOPIC) or "").strip()):
            continue
        if not broker:
            node_id = str((await cluster.metadata([])).brokers[0].node_id)
            broker = {each.name: each.value for each in await configs.describe(ConfigResourceType.BROKER, node_id)}
        if feature.level < 2:
            fix = "once all nodes support it, upgrade the feature levels (omit --execute for a preview)"
            yield (
                group,
                _loss("share.version is below 2", f"{fix}: `blumfeld features --release 4.4 --execute {options}`"),
            )
        prefix = broker.get(PREFIX) or ""
        if (reason := queue_name_error(queue, prefix)) is not None:
            queue = (prefix + re.sub(r"[^\w.-]", "-", queue.removeprefix(prefix), flags=re.ASCII))[:249]
            change = f"--group {quote(group)} --set {quote(f'{DEAD_LETTER_TOPIC}={queue}')}"
            yield group, _loss(reason, f"use another topic: `blumfeld config {change} {options}`")
        if (await cluster.metadata([queue])).topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            if not _is_true(broker, AUTO_CREATE):
                create = f"--config {TOPIC_ENABLE}=true --config cleanup.policy=delete"
                fix = f"create it: {advice('topics create', queue, create, options)}"
                yield group, _loss(f"topic {queue} does not exist", fix)
        elif topic := (await configs.describe_many(ConfigResourceType.TOPIC, [queue], _TOPIC_KEYS)).get(queue):
            for cause, config, caveat in _topic_faults(topic, group, copies=_is_true(groups[group], COPY_RECORDS)):
                fix = f"change the topic: {advice('topics alter', queue, f'--config {config}', options)}"
                yield group, _loss(f"topic {queue} {cause}", fix, caveat)
        else:
            yield group, _not_checked(f"the client may not describe the configs of topic {queue!r}")


def _topic_faults(topic: _Values, group: str, *, copies: bool) -> Iterator[tuple[str, str, str]]:
    """Yield the cause of each fault of a queue's topic, the config that removes it, and the problem's caveat."""
    if not _is_true(topic, TOPIC_ENABLE):
        yield "is not enabled as a queue", f"{TOPIC_ENABLE}=true", ""
    if "compact" in (topic.get("cleanup.policy") or ""):
        if copies:
            yield "is compacted and refuses records without a key", "cleanup.policy=delete", "warning"
        else:
            yield f"is compacted, and records have no key without {COPY_RECORDS}", "cleanup.policy=delete", ""
    longest = Origin("t" * 249, 2**31, 2**63, group, 2**15, OVER_LIMIT)
    if int(topic.get("max.message.bytes") or 0) < len(build_batch([Record(0, 0, None, None, longest.headers())])):
        yield "has a max.message.bytes that is too small for their headers", "max.message.bytes=1048588", ""


def _is_true(values: _Values, name: str) -> bool:
    return (values.get(name) or "").strip().lower() == "true"


def _loss(cause: str, fix: str, caveat: str = "") -> Problem:
    return Problem(
        "dead-letter-queue", f"dead letters can be lost, because {printable(cause)}", printable(fix), caveat=caveat
    )


def _not_checked(reason: str) -> Problem:
    return Problem("dead-letter-queue", f"could not check the dead letter queues: {reason}", "", caveat="unknown")
