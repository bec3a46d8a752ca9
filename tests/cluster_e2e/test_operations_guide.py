"""Run docs/guides/operations.md from top to bottom in one bash process. Only the port numbers differ from the page."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from blumfeld.launch.ports import free_port

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "operations.md"
TIMEOUT_S = 600


class Step(NamedTuple):
    """A shell command, and its exact output if the page shows one."""

    command: str
    output: str


def with_free_ports(text: str) -> str:
    ports: dict[str, int] = {}
    for printed in sorted(set(re.findall(r"\b9\d9[23]\b", text))):
        ports[printed] = free_port("127.0.0.1", set(ports.values()))
    return re.sub(r"\b9\d9[23]\b", lambda found: str(ports[found[0]]), text)


def steps(text: str) -> Iterator[Step]:
    for kind, block in re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if kind == "properties":
            yield Step(f"cat >{block.split()[1]} <<'END'\n{block}END\n", "")
            continue
        assert kind == "console", f"a {kind!r} block would not be tested"
        for command, output in re.findall(r"^\$ (.*\n(?:>.*\n)*)((?:[^$].*\n)*)", block, re.MULTILINE):
            yield Step(re.sub(r"^> ?", "", command, flags=re.MULTILINE), output)


@pytest.mark.skipif(sys.platform == "win32" or shutil.which("bash") is None, reason="the guide uses bash")
@pytest.mark.timeout(TIMEOUT_S + 30)
def test_every_command_of_the_operations_guide_works_as_printed(tmp_path: Path) -> None:
    guide = list(steps(with_free_ports(PAGE.read_text())))
    # `set -e` ignores a failure inside `a && b`, so each step's status is checked as well.
    script = "set -exo pipefail\n" + "".join(
        f"{{ {step.command}}} >{number}.out\n[ $? = 0 ]\n" for number, step in enumerate(guide)
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "CLUSTER_ID"))}
    environment["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    trace = tmp_path / "trace"
    with trace.open("wb") as errors:
        bash = subprocess.Popen(
            ["bash", "-c", script],
            cwd=tmp_path,
            env=environment,
            stdin=subprocess.DEVNULL,
            stderr=errors,
            start_new_session=True,
        )
    try:
        with suppress(subprocess.TimeoutExpired):
            bash.wait(TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(bash.pid, signal.SIGKILL)
        bash.wait()
    logs = "".join(f"\n--- {path.name}\n{path.read_text()}" for path in sorted(tmp_path.glob("*.log")))
    commands = "".join(
        line for line in trace.read_text().splitlines(keepends=True) if not re.match(r"\++ ('\['|kill -0|sleep)", line)
    )
    assert bash.returncode == 0, f"{logs[-6000:]}\n--- commands\n{commands[-3000:]}"
    assert "Traceback" not in logs
    assert sum(bool(step.output) for step in guide) >= 4
    for number, step in enumerate(guide):
        if step.output:
            assert (tmp_path / f"{number}.out").read_text() == step.output, step.command
