"""Runs the examples of docs/guides/containers.md as printed, with local processes and with a container engine.

For the engine, set BLUMFELD_COMPOSE to `docker compose` or `podman-compose`. That test rebuilds `blumfeld:latest`, and
binds the host ports 9094, 19092, 29092 and 39092.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from blumfeld.cli.container import install
from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.launch.container.dockerfile import ROOT, dockerfile
from tests.testing.examples import SHELL_TIMEOUT_S, Step, run_shell_examples, shell_steps

GUIDE = ROOT / "docs" / "guides" / "containers.md"
COMPOSE = shlex.split(os.environ.get("BLUMFELD_COMPOSE", ""))
FAKE_COMPOSE = f"""
touch hosts
mount --bind hosts /etc/hosts
compose() {{
    commands=$(PYTHONPATH={shlex.quote(str(ROOT))} python -m tests.launch.container.fake_compose "$top" "$@")
    eval "$commands"
}}
"""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(SHELL_TIMEOUT_S + 180)]


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A directory with the Compose file, in which the reader starts."""
    directory = tmp_path / "checkout"
    directory.mkdir()
    shutil.copy(ROOT / "docker-compose.yml", directory)
    return directory


def run_guide(setup: str, checkout: Path, bash: Sequence[str] = ("bash",)) -> None:
    """Run the guide after `setup`, which defines the shell function `compose`."""
    # `shell_steps` recognizes a file by its extension.
    printed = list(shell_steps(GUIDE.read_text(encoding="utf-8").replace("# Dockerfile\n", "# Dockerfile.txt\n")))
    assert any(step.output for step in printed)
    steps = [Step(f"top=$PWD here={checkout.name}\n{setup}", "")]
    for command, shown in printed:
        output = re.sub(" {2,}", "\t", shown)  # the page aligns tables with spaces
        if "blumfeld produce" in command:  # reports on standard error, which goes to the file `trace`
            command, output = f'{command}grep -qxF {shlex.quote(shown.strip())} "$top/trace"\n', ""
        adapted = command.replace("Dockerfile.txt", "Dockerfile").replace("docker compose ", "compose ")
        # The reader changes directories, but `run_shell_examples` collects the output in the first one.
        steps.append(Step(f'cd "$here"\n{adapted}[ $? = 0 ]\nhere=$PWD\ncd "$top"\n', output))
    run_shell_examples(steps, checkout.parent, bash)


@pytest.mark.skipif(not has_network_namespaces(), reason="the examples use fixed ports, so they need a namespace")
def test_examples_run_with_local_processes(checkout: Path) -> None:
    install(str(checkout.parent / "image"))
    run_guide(FAKE_COMPOSE, checkout, in_network_namespace("unshare", "--mount", "bash"))


@pytest.mark.skipif(not COMPOSE, reason="BLUMFELD_COMPOSE is not set")
def test_examples_run_with_a_container_engine(checkout: Path) -> None:
    copied = [text.split()[:-1] for name, text in dockerfile() if name == "COPY" and not text.startswith("--from")]
    for name in ("Dockerfile", ".dockerignore", *(name for names in copied for name in names)):
        (shutil.copytree if (ROOT / name).is_dir() else shutil.copy)(ROOT / name, checkout / name)
    compose = [*COMPOSE, "-p", "blumfeld-guide"]  # `down -v` must not remove a real project named billing
    try:
        run_guide(f'compose() {{ {shlex.join(compose)} "$@"; }}\n', checkout)
    finally:
        for file in checkout.parent.glob("*/*compose.y*ml"):
            subprocess.run([*compose, "down", "-v"], cwd=file.parent, capture_output=True, timeout=90)
