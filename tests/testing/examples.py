"""Run the examples of a documentation page exactly as printed.

`python -m tests.testing.examples PAGE` runs the Python examples against `blumfeld up`. It needs port 9092, so tests
start it through `tests/helpers/own_network.py`. `run_shell_examples` runs the shell examples.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blumfeld.launch.processes.broker import BrokerProcess
from tests.launch.recorded import kill_recorded

PATIENCE_S = 120.0
SHELL_TIMEOUT_S = 600


class Step(NamedTuple):
    """A shell command, and its exact output if the page shows one."""

    command: str
    output: str


def shell_steps(text: str) -> Iterator[Step]:
    """Yield the commands of the `console` blocks, and a command that writes each block that starts with `# FILE`.

    A command continues after a trailing backslash and on lines that start with `>`. Other blocks are skipped.
    """
    for kind, block in re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if file := re.match(r"# (\S+\.\w+)\n", block):
            yield Step(f"cat >{file[1]} <<'END'\n{block}END\n", "")
        elif kind == "console":
            for command, output in re.findall(r"^\$ ((?:.*\\\n)*.*\n(?:>.*\n)*)((?:[^$].*\n)*)", block, re.MULTILINE):
                yield Step(re.sub(r"^> ?", "", command, flags=re.MULTILINE), output)


def run_shell_examples(steps: Sequence[Step], directory: Path, bash: Sequence[str] = ("bash",)) -> None:
    """Run the steps in one bash process, and assert that each succeeds and prints the output that the page shows.

    Files named `*.log` in `directory` are taken to be broker logs and must have no traceback, like the logs of
    `blumfeld up -d`. A detached cluster that the steps leave running is killed.
    """
    # `set -e` ignores a failure inside `a && b`, so each step's status is checked as well.
    script = "set -exo pipefail\n" + "".join(
        f"{{ {step.command}}} >{number}.out\n[ $? = 0 ]\n" for number, step in enumerate(steps)
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "CLUSTER_ID"))}
    environment["PATH"] = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    state = directory / ".state"
    environment["XDG_STATE_HOME"] = str(state)
    trace = directory / "trace"
    with trace.open("wb") as errors:
        shell = subprocess.Popen(
            [*bash, "-c", f"cd {shlex.quote(str(directory))}\n{script}"],
            cwd=Path(__file__).parents[2],
            env=environment,
            stdin=subprocess.DEVNULL,
            stderr=errors,
            start_new_session=True,
        )
    try:
        with suppress(subprocess.TimeoutExpired):
            shell.wait(SHELL_TIMEOUT_S)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        kill_recorded(state)
    log_files = sorted([*directory.glob("*.log"), *state.rglob("*.log")])
    logs = "".join(f"\n--- {path.name}\n{path.read_text()}" for path in log_files)
    commands = "".join(
        line for line in trace.read_text().splitlines(keepends=True) if not re.match(r"\++ ('\['|kill -0|sleep)", line)
    )
    assert shell.returncode == 0, f"{logs[-6000:]}\n--- commands\n{commands[-3000:]}"
    assert "Traceback" not in logs, logs
    for number, step in enumerate(steps):
        output = (directory / f"{number}.out").read_text()
        assert not step.output or output == step.output, f"{step.command}printed:\n{output}"


def assert_shows(shown: str, output: str) -> None:
    """Assert that a page shows this output, apart from line breaks, spacing, times and the lines omitted with `...`."""

    def words(text: str) -> str:
        text = re.sub(r"\d+\.\d+ ?s\b( \(\d:\d\d:\d\d\))?|\d\d:\d\d:\d\d\.\d+", "TIME", text)
        return " ".join(re.sub(r"-{3,}", "---", text).split())

    parts = re.split(r"^ *\.\.\.$", shown, flags=re.MULTILINE)
    pattern = ".*".join(re.escape(words(part)) for part in parts)
    assert re.fullmatch(pattern, words(output)), f"the page shows:\n{shown}\nbut the output is:\n{output}"


def examples(page: Path) -> list[str]:
    """Return the Python code blocks of a page, except the files that `shell_steps` writes."""
    return re.findall(r"^```python\n(?!# \S+\.py\n)(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)


def named_files(page: Path) -> dict[str, str]:
    """Return the blocks that start with `# FILE` by name, unless the page's own `pytest` commands run them."""
    text = page.read_text()
    blocks = re.findall(r"^```\w*\n(# (\S+\.\w+)\n.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return {} if "\n$ pytest" in text else {name: block for block, name in blocks}


def main(page: str) -> None:
    """Run all examples in one directory, the tests in one pytest run, and exit with the number of failed runs."""
    failed = 0
    with tempfile.TemporaryDirectory() as scratch:
        broker = BrokerProcess(["up"], ready_file=f"{scratch}/ready", log_file=f"{scratch}/log")
        broker.start()
        try:
            broker.wait_ready(PATIENCE_S)
            home = Path(scratch, "home")
            home.mkdir()
            for name, block in named_files(Path(page)).items():
                (home / name).write_text(block)
            runs = [["-m", "pytest", "-q"]]
            for number, example in enumerate(examples(Path(page))):
                is_test = re.search(r"^(async )?def test_", example, re.MULTILINE)
                file = home / f"{'test_' if is_test else ''}example_{number}.py"
                file.write_text(example)
                runs += [] if is_test else [[file.name]]
            for run in runs if any(home.glob("test_*")) else runs[1:]:
                done = subprocess.run([sys.executable, *run], cwd=home, timeout=PATIENCE_S)
                print(f"{run} exited with status {done.returncode}", flush=True)
                failed += done.returncode != 0
        finally:
            broker.stop()
    sys.exit(failed)


if __name__ == "__main__":
    main(sys.argv[1])
