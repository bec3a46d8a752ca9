"""Run the commands of docs/guides/operations.md and docs/reference/recovery.md as printed.

Only the ports and the cluster ID differ. The pages print only what an operator should type. This module stages the
damage, does the steps that they give in words, such as stopping a node, and checks that the records survive.
"""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.node.plan import is_cluster_id
from blumfeld.node.ports import free_port
from tests.testing.examples import SHELL_TIMEOUT_S, Step, run_shell_examples, shell_steps

DOCS = Path(__file__).parents[2] / "docs"
TEXT = "".join((DOCS / page).read_text() for page in ("guides/operations.md", "reference/recovery.md"))
PRINTED = "..."
ID_PLACEHOLDER = "YOUR ID"
READ_ID = "$(sed -n 's/^cluster.id=//p' node-1/meta.properties)"

FUNCTIONS = """
blumfeld() {  # `up` gets a terminal of its own, named after its --data or --config
    if [ "$1" != up ]; then command blumfeld "$@"; return; fi
    local name=${3%.properties}
    env blumfeld "$@" --ready-file $name.ready >>$name.log 2>&1 &
    echo $! >$name.pid
    until [ -f $name.ready ]; do kill -0 $! || return 1; sleep 0.1; done
}
stop() { for name; do kill $(cat $name.pid); wait $(cat $name.pid); done; }
healthy() { until blumfeld doctor -b 127.0.0.1:$1; do sleep 0.2; done; }
has_orders() { [ "$(blumfeld consume orders --from-start -b 127.0.0.1:$1 | sort | xargs)" = "coffee tea" ]; }
"""

SCRIPTS = {
    "Check a cluster": """
        blumfeld up --data shop --profile durable --port 9092
        blumfeld topics create orders --partitions 3 -b 127.0.0.1:9092
        blumfeld produce orders coffee tea -b 127.0.0.1:9092
        ...""",
    "Back up": """
        stop shop
        ...
        mv shop-*.tar.gz BACKUP.tar.gz""",
    "Restore": """
        blumfeld produce orders written-after-the-backup -b 127.0.0.1:9092
        stop shop
        ...
        has_orders 9092""",
    "Run a backup beside the original": """
        ...
        has_orders 9492
        stop shop-copy""",
    "A cluster in one directory": """
        stop shop-restored
        rm -r shop && mv shop-restored shop
        ...""",
    "Nodes described by properties": """
        ...
        blumfeld up --config node-1.properties
        blumfeld topics create orders --partitions 3 -b 127.0.0.1:9192
        blumfeld produce orders coffee tea -b 127.0.0.1:9192
        ...
        sed '/^listeners/{s/9292/9392/;s/9293/9393/;};/node/s/2/3/' node-2.properties >node-3.properties
        grep ^controller.quorum.bootstrap.servers node-2.properties >>node-1.properties
        ...""",
    "Rolling upgrade": """
        stop node-1
        ...
        stop node-2 && blumfeld up --config node-2.properties && healthy 9192
        stop node-3 && blumfeld up --config node-3.properties && healthy 9192
        ...""",
    "A disk is lost": """
        blumfeld topics create TOPIC --partitions 1 --replication-factor 1 -b 127.0.0.1:9192
        blumfeld reassign --topic TOPIC --brokers 3 --execute -b 127.0.0.1:9192
        stop node-3 && rm -r node-3
        ...
        ...""",
    "A partition is offline": """
        ...
        healthy 9192
        has_orders 9192""",
    "Most controllers are lost": """
        stop node-3 node-2 node-1 && rm -r node-2
        ...
        ...
        has_orders 9192
        ...
        ...
        healthy 9192""",
    "The metadata log is damaged": """
        mv shop-copy data
        truncate -s -1 "$(ls data/1/__cluster_metadata-0/*.log | tail -1)"
        ...
        ...
        has_orders 9492
        stop data""",
    "Logs were renamed to `-stray`": """
        rm -r data/1/__cluster_metadata-0
        mkdir hidden && mv data/1/*-[0-9]*/ hidden
        blumfeld up --data data && stop data
        mv hidden/* data/1
        blumfeld up --data data && stop data
        ls -d data/1/orders-*-stray
        ...
        ...
        has_orders 9492
        stop data""",
    "Shrink a cluster": """
        ...
        blumfeld decommission -b 127.0.0.1:9192 3 --replication-factor 2 --execute
        ...
        stop node-3
        ...
        has_orders 9192
        stop node-2 node-1
        blumfeld decommission -b 127.0.0.1:9092 3 --replication-factor 2 --execute
        blumfeld quorum -b 127.0.0.1:9092 --remove 3
        kill $(python -c 'import json; print(json.load(open("shop.ready"))["brokers"][2]["pid"])')
        ...
        stop shop
        blumfeld up --data shop --unset log.retention.check.interval.ms --unset offsets.retention.check.interval.ms
        has_orders 9092
        stop shop""",
}
"""The commands to run for each section. A line `...` stands for the section's next code block."""


def sections() -> dict[str, list[str]]:
    """Return the code blocks of each section that has any. A `text` block is only output, so it is left out."""
    _, *parts = re.split(r"^##+ (.*)\n", TEXT, flags=re.MULTILINE)
    blocks = [re.findall(r"^```(?!text)\w+\n.*?^```$", text, re.MULTILINE | re.DOTALL) for text in parts[1::2]]
    return {title: found for title, found in zip(parts[::2], blocks, strict=True) if found}


def steps() -> Iterator[Step]:
    yield Step(FUNCTIONS, "")
    found = sections()
    for title, script in SCRIPTS.items():
        blocks = found[title]
        for line in map(str.strip, script.strip().splitlines()):
            if line == PRINTED:
                yield from shell_steps(blocks.pop(0).replace(ID_PLACEHOLDER, READ_ID))
            else:
                yield Step(f"{line}\n", "")


def with_free_ports(guide: list[Step]) -> list[Step]:
    pattern = re.compile(r"\b9\d9[23]\b")
    ports: dict[str, int] = {}
    for printed in sorted({port for step in guide for port in pattern.findall(step.command)}):
        ports[printed] = free_port("127.0.0.1", set(ports.values()))
    return [step._replace(command=pattern.sub(lambda found: str(ports[found[0]]), step.command)) for step in guide]


def test_every_code_block_is_run() -> None:
    found = sections()
    assert {title: len(blocks) for title, blocks in found.items()} == {
        title: script.split().count(PRINTED) for title, script in SCRIPTS.items()
    }
    assert (sum(map(len, found.values())) + TEXT.count("```text")) * 2 == TEXT.count("```")
    assert all(list(shell_steps(block)) for blocks in found.values() for block in blocks)


def test_the_placeholder_cannot_become_a_cluster_id() -> None:
    assert set(re.findall(r'CLUSTER_ID="?([^"\n]*)', TEXT)) == {ID_PLACEHOLDER}
    assert not is_cluster_id(ID_PLACEHOLDER)


def test_no_printed_command_destroys_data_or_depends_on_another_section() -> None:
    for block in re.findall(r"^```console\n.*?^```$", TEXT, re.MULTILINE | re.DOTALL):
        for command, _ in shell_steps(block):
            assert not re.search(r"\b(rm|mv|truncate|kill|delete|purge|stop)\b|>|--unset", command), command
            assert "--unclean" not in command or command.endswith("--topic TOPIC\n"), command
            assert not re.search(r"\bexport\b|\$\w|\(\)", command), f"shell state outlives the section: {command}"


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32" or shutil.which("bash") is None, reason="the guide uses bash")
@pytest.mark.timeout(SHELL_TIMEOUT_S + 30)
def test_every_command_of_the_operations_guide_works_as_printed(tmp_path: Path) -> None:
    run_shell_examples(with_free_ports(list(steps())), tmp_path)
