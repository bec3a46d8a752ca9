"""Runs the shell commands of the Dockerfile's build stage with every combination of its build arguments."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from itertools import product, takewhile
from pathlib import Path

import pytest

from tests.launch.container.dockerfile import ROOT, compose_services, dockerfile

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="runs the Dockerfile's shell commands")

DEFAULTS = {"docker build": "auto", "compose": "plain"}
OUTCOMES = {
    # BLUMFELD_KERNEL: (alone, with BLUMFELD_REQUEST_PATH=compiled)
    None: ("default", "compiled"),
    "": ("default", "compiled"),
    "auto": ("auto", "compiled"),
    "compiled": ("compiled", "compiled"),
    "plain": ("plain", "conflict"),
    "interpreted": ("interpreted", "conflict"),
    "misspelt": ("auto", "compiled"),
}
FAKES = """
apt_get() { echo apt-get; }
command() { $HAS_COMPILER; }
ls() { :; }
pip() { /bin/sh -c 'echo "pip kernel=$BLUMFELD_KERNEL request_path=$BLUMFELD_REQUEST_PATH"'; }
"""


def build(arguments: Mapping[str, str], has_compiler: bool, directory: Path) -> subprocess.CompletedProcess[str]:
    """Run each RUN instruction of the first stage in its own subshell, until one fails."""
    stage = list(takewhile(lambda instruction: instruction[0] != "FROM", dockerfile()[1:]))
    declared = dict(text.split("=") for name, text in stage if name == "ARG")
    assert set(arguments) <= set(declared), "an engine ignores undeclared arguments"
    script = " && ".join(f"({text.replace('apt-get', 'apt_get')})" for name, text in stage if name == "RUN")
    environment = {**declared, **arguments, "HAS_COMPILER": str(has_compiler).lower()}
    command = ["/bin/sh", "-c", FAKES + script]
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)


@pytest.mark.parametrize("request_path", [None, "", "compiled", "plain"])
@pytest.mark.parametrize("kernel", OUTCOMES)
def test_build_arguments_select_the_form(kernel: str | None, request_path: str | None, tmp_path: Path) -> None:
    variables = {"BLUMFELD_KERNEL": kernel, "BLUMFELD_REQUEST_PATH": request_path}
    given = {name: value for name, value in variables.items() if value is not None}
    from_compose = compose_services(ROOT / "docker-compose.yml", given)["broker-1"]["build"]["args"]
    outcome = OUTCOMES[kernel][request_path == "compiled"]
    for tool, has_compiler in product(DEFAULTS, [True, False]):
        done = build(from_compose if tool == "compose" else given, has_compiler, tmp_path)
        case = f"{tool}, {has_compiler=}: {done.stderr}"
        assert ("treated as 'auto'" in done.stderr) == (kernel == "misspelt"), case
        if request_path == "plain" or outcome == "conflict":
            assert (done.returncode, done.stdout) == (1, ""), case
            assert ("conflicts with" if outcome == "conflict" else "Set it to 'compiled'") in done.stderr, case
            continue
        form = DEFAULTS[tool] if outcome == "default" else outcome
        is_compiled = form == "compiled" or (form == "auto" and has_compiler)
        expected = f"pip kernel={form} request_path={'compiled' if is_compiled else ''}"
        assert (done.returncode, done.stdout.splitlines()[-1]) == (0, expected), case
        assert ("apt-get" in done.stdout) == (form != "interpreted"), case
