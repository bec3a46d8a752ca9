"""Runs the rows of `table.py` that need a process, and real pipelines."""

from __future__ import annotations

import os
import re
import select
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager

import httpx
import pytest

from blumfeld.cli.kafka_tools import TOOLS
from tests.cli.interruptions.table import IN_SUBPROCESS, rows
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow
ROWS = rows(IN_SUBPROCESS)
TIMEOUT_S = 60


@contextmanager
def started(line, **options):
    name, *arguments = shlex.split(line)
    tool = ["-c", f"from blumfeld.cli.container import run; run({name!r})"]
    command = [sys.executable, *(tool if name in TOOLS else ["-m", "blumfeld", name]), *arguments]
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # the child would inherit SIG_IGN
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True, **options) as process:
        signal.signal(signal.SIGINT, previous)
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["Ctrl-C", "SIGTERM"])
@pytest.mark.parametrize("row", ROWS)
def test_a_waiting_process_ends_as_its_row_says(row, number, tmp_path):
    (tmp_path / "records.jsonl").write_text('{"value": "a"}\n')
    (tmp_path / "server.properties").write_text("listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs=data\n")
    log, marker = tmp_path / "log", tmp_path / "waiting"
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    environment["BLUMFELD_READY_FILE"] = str(marker)
    with socket.create_server(("127.0.0.1", 0)) as silent, log.open("w") as output:

        def is_waiting():
            assert process.poll() is None, log.read_text()
            if console := re.match(r"blumfeld console  (\S+)\n", log.read_text()):
                return httpx.get(console[1], timeout=TIMEOUT_S, trust_env=False).is_redirect
            return marker.exists() or select.select([silent], [], [], 0)[0]

        line = row.replace("$silent", f"127.0.0.1:{silent.getsockname()[1]}")
        with started(line, cwd=tmp_path, env=environment, stdout=output, stderr=output) as process:
            wait_until(is_waiting, details=log.read_text)
            process.send_signal(number)
            assert process.wait(TIMEOUT_S) == ROWS[row].code(number), log.read_text()
    assert ROWS[row].message in log.read_text()
    assert "Traceback" not in log.read_text()


@pytest.mark.parametrize("line", ["consume --from-start --follow", "kafka-console-consumer --from-beginning --topic"])
def test_a_follower_ends_with_its_reader(kafka, line):
    topic = kafka.topic()
    kafka.produce(topic, "only")
    with started(f"{line} {topic} --bootstrap-server {kafka.bootstrap_servers}", stdout=subprocess.PIPE) as follower:
        assert follower.stdout.readline() == b"only\n"
        follower.stdout.close()
        assert follower.wait(TIMEOUT_S) == 0
