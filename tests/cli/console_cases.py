"""Command lines of the console tools, and what Apache Kafka's own tools did for them.

The lines marked `public` in `console_cases.json` are from public scripts and runbooks, with `$B` for the address and
`$T` for the topic and group. The results are from Apache Kafka 4.4. To record the cases that have none, run:

    python -m tests.cli.console_cases java -cp 'KAFKA/libs/*'
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path

from blumfeld.testing import Cluster

PATH = Path(__file__).with_suffix(".json")
CASES = json.loads(PATH.read_text(encoding="utf-8"))
CLASSES = {
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
}


def observe(kafka, case, run):
    """Run a case on a new topic with `run(tool, arguments, stdin) -> (exit code, output)`, and return its effects."""
    tool = case["line"].split()[0]
    is_producer = tool == "kafka-console-producer"
    topic = kafka.topic(partitions=case.get("partitions", 1), config={"retention.ms": -1})  # the records are old
    if not is_producer:
        kafka.produce(topic, b"one", key=b"a", headers=[("h", b"1"), ("i", None)], partition=0, timestamp=1000)
        kafka.produce(topic, "twö".encode(), partition=0, timestamp=3000)
        kafka.produce(topic, None, key=b"c", partition=0, timestamp=2000)
    arguments = shlex.split(case["line"].replace("$B", kafka.bootstrap_servers).replace("$T", topic))[1:]
    code, output = run(tool, arguments, case.get("stdin", "").encode(errors="surrogateescape"))
    result = {"code": code, "output": output.replace(topic, "$T")}
    if is_producer:
        records = sorted(kafka.consume(topic), key=lambda record: (record.partition, record.offset))
        result["records"] = [repr((r.partition, r.key, r.value, list(r.headers))) for r in records]
    elif "group" in case["line"]:
        result["committed"] = sorted(kafka.committed(topic).values())
    return result


def _run_original(tool, arguments, stdin):
    command = [*sys.argv[1:], CLASSES[tool], *arguments]
    done = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, timeout=120, check=False)
    return done.returncode, done.stdout.decode()


if __name__ == "__main__":
    with Cluster() as cluster:
        for new in (case for case in CASES if "kafka" not in case):
            new["kafka"] = observe(cluster.kafka, new, _run_original)
            lines = ",\n".join(json.dumps(case) for case in CASES)
            PATH.write_text(f"[\n{lines}\n]\n", encoding="utf-8")
