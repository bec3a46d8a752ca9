"""`blumfeld describe`: show the partitions, offsets and configs of a topic."""

from __future__ import annotations

import json
import sys
from typing import Any

import click

from blumfeld.cli.admin.topic_usage import TopicUsage
from blumfeld.cli.commands.completion import complete_topics
from blumfeld.cli.common.gap_output import UNKNOWN, print_gaps
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import client_command
from blumfeld.client.admin.backlog import topic_offsets
from blumfeld.client.admin.configs import ConfigResourceType, config_resources
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.primitives import uuid_to_text

DYNAMIC_TOPIC_CONFIG = 1


@click.command("describe")
@click.argument("topic", shell_complete=complete_topics)
@json_option
@click.option(
    "--all-configs", is_flag=True, help="Also show the configs that the topic inherits from the broker or the defaults."
)
@click.option("-v", "--verbose", is_flag=True, help="Include the offsets in tab-separated output too.")
@client_command
async def command(cluster: ClusterClient, topic: str, as_json: bool, all_configs: bool, verbose: bool) -> None:
    """Show the ID and configs of TOPIC, and the leader, replicas, ISR and offsets of each partition.

    The end offset is the high watermark. Offsets that no leader reports are shown as unknown, or as null in JSON. A
    terminal also shows the number of records, which is the end offset minus the start offset, and the leader's size.

    \b
    Example:
      blumfeld describe orders
    """
    found = await cluster.topic(topic, leading=())
    request = DescribeConfigsRequest(resources=config_resources(ConfigResourceType.TOPIC, [topic]))
    result = (await cluster.any_broker(request)).results[0]
    if as_json or not sys.stdout.isatty():  # a program must not mistake unreadable configs for none
        check(result.error_code, f"configs of {topic}", result.error_message)
    configs = {c.name: c.value for c in result.configs if all_configs or c.config_source == DYNAMIC_TOPIC_CONFIG}
    has_offsets = as_json or verbose or sys.stdout.isatty()
    gaps = Gaps(cluster)
    offsets = await topic_offsets(gaps.cluster, topic) if has_offsets else None
    titles = ("partition", "leader", "epoch", "replicas", "isr", *(("start", "end") if has_offsets else ()))
    rows: list[tuple[Any, ...]] = []
    for p in sorted(found.partitions, key=lambda p: p.partition_index):
        extent = None if offsets is None else offsets.extents.get(p.partition_index)
        if has_offsets and extent is None:
            gaps.note_unanswered("the offsets", {(topic, p.partition_index): p.leader_id})
        start, end = (None, None) if extent is None else (extent.start, extent.end)
        row = (p.partition_index, p.leader_id, p.leader_epoch, p.replica_nodes, p.isr_nodes, start, end)
        rows.append(row[: len(titles)])
    if as_json:
        description = {
            "topic": topic,
            "id": uuid_to_text(found.topic_id),
            "configs": configs,
            "partitions": [dict(zip(titles, row, strict=True)) for row in rows],
        }
        click.echo(json.dumps(description, indent=2))
        await print_gaps(gaps)
        return
    click.echo(f"{topic}  id {uuid_to_text(found.topic_id)}")
    for name, value in sorted(configs.items()):
        click.echo(f"  {name}={value}")
    headings = {"epoch": "leader epoch", "isr": "ISR", "start": "start offset", "end": "end offset"}
    if sys.stdout.isatty():
        usage = await TopicUsage().read(gaps, [found])
        rows, titles = [(*row, *usage.cells(topic, [row[0]])) for row in rows], (*titles, "records", "size")
    show([[_cell(value) for value in row] for row in rows], titles, as_json=False, headings=headings)
    await print_gaps(gaps)
    check(result.error_code, f"configs of {topic}", result.error_message)


def _cell(value: object) -> object:
    if isinstance(value, list | tuple):
        return ",".join(map(str, value))
    return UNKNOWN if value is None else value
