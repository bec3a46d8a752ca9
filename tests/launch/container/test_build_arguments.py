"""Runs the shell commands of the Dockerfile's build stage with every combination of its build arguments."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from itertools import product, takewhile
from pathlib import Path

import pytest

from tests.launch.container.dockerfile import ROOT, compose_services, dockerfile

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform == "win32", reason="runs the Dockerfile's shell commands"),
]

OUTCOMES = {
    # BLUMFELD_KERNEL: (alone, with BLUMFELD_REQUEST_PATH=compiled)
    None: ("auto", "compiled"),
    "": ("auto", "compiled"),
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
pip() {
    echo "level=$MYPYC_OPT_LEVEL $*" >> pip.log
    /bin/sh -c 'echo "pip kernel=$BLUMFELD_KERNEL request_path=$BLUMFELD_REQUEST_PATH"'
    case $FAILING in
        everything) false ;;
        request_path) [ -z "$BLUMFELD_REQUEST_PATH" ] ;;
    esac
}
"""


def build(
    arguments: Mapping[str, str], has_compiler: bool, directory: Path, failing: str = "nothing"
) -> subprocess.CompletedProcess[str]:
    """Run each RUN instruction of the first stage in its own subshell, until one fails.

    `failing` names what pip cannot build: `nothing`, `request_path` or `everything`.
    """
    stage = list(takewhile(lambda instruction: instruction[0] != "FROM", dockerfile()[1:]))
    declared = dict(text.split("=") for name, text in stage if name == "ARG")
    assert set(arguments) <= set(declared), "an engine ignores undeclared arguments"
    script = " && ".join(f"({text.replace('apt-get', 'apt_get')})" for name, text in stage if name == "RUN")
    environment = {**declared, **arguments, "HAS_COMPILER": str(has_compiler).lower(), "FAILING": failing}
    command = ["/bin/sh", "-c", FAKES + script]
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)


@pytest.mark.parametrize("request_path", [None, "", "compiled", "plain"])
@pytest.mark.parametrize("kernel", OUTCOMES)
def test_build_arguments_select_the_form(kernel: str | None, request_path: str | None, tmp_path: Path) -> None:
    variables = {"BLUMFELD_KERNEL": kernel, "BLUMFELD_REQUEST_PATH": request_path}
    given = {name: value for name, value in variables.items() if value is not None}
    from_compose = compose_services(ROOT / "docker-compose.yml", given)["broker-1"]["build"]["args"]
    outcome = OUTCOMES[kernel][request_path == "compiled"]
    for tool, has_compiler in product(["docker build", "compose"], [True, False]):
        done = build(from_compose if tool == "compose" else given, has_compiler, tmp_path)
        case = f"{tool}, {has_compiler=}: {done.stderr}"
        assert ("treated as 'auto'" in done.stderr) == (kernel == "misspelt"), case
        if request_path == "plain" or outcome == "conflict":
            assert (done.returncode, done.stdout) == (1, ""), case
            assert ("conflicts with" if outcome == "conflict" else "Set it to 'compiled'") in done.stderr, case
            continue
        is_compiled = outcome == "compiled" or (outcome == "auto" and has_compiler)
        expected = f"pip kernel={outcome} request_path={'compiled' if is_compiled else ''}"
        assert (done.returncode, done.stdout.splitlines()[-1]) == (0, expected), case
        assert ("apt-get" in done.stdout) == (outcome != "interpreted"), case
        assert "WARNING" not in done.stderr, case


@pytest.mark.parametrize("failing", ["request_path", "everything"])
@pytest.mark.parametrize("arguments", [{}, {"BLUMFELD_KERNEL": "auto"}], ids=str)
def test_failed_compilation_falls_back_to_plain(arguments: dict[str, str], failing: str, tmp_path: Path) -> None:
    done = build(arguments, True, tmp_path, failing)
    assert done.stdout.splitlines()[-2:] == ["pip kernel=auto request_path=compiled", "pip kernel=plain request_path="]
    assert "WARNING: Cannot build the compiled form" in done.stderr
    assert done.returncode == (1 if failing == "everything" else 0)


@pytest.mark.parametrize("name", ["BLUMFELD_REQUEST_PATH", "BLUMFELD_KERNEL", "DEFAULT_FORM"])
def test_failed_compilation_is_an_error_if_the_compiled_form_was_requested(name: str, tmp_path: Path) -> None:
    done = build({name: "compiled"}, True, tmp_path, "request_path")
    assert (done.returncode, done.stdout.count("pip "), done.stderr) == (1, 1, "")


@pytest.mark.parametrize(("kernel", "form"), [("unset", "plain"), ("interpreted", "interpreted")])
def test_default_form_applies_unless_a_variable_is_set(kernel: str, form: str, tmp_path: Path) -> None:
    done = build({"DEFAULT_FORM": "plain", "BLUMFELD_KERNEL": kernel}, True, tmp_path)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, f"pip kernel={form} request_path=")


@pytest.mark.parametrize(("given", "level"), [({}, "quick"), ({"MYPYC_OPT_LEVEL": "2"}, "2")])
def test_the_optimization_level_reaches_pip(given: dict[str, str], level: str, tmp_path: Path) -> None:
    from_compose = compose_services(ROOT / "docker-compose.yml", given)["broker-1"]["build"]["args"]
    for arguments in (given, from_compose):
        build(arguments, True, tmp_path)
        assert (tmp_path / "pip.log").read_text().splitlines()[-1].startswith(f"level={level} ")


def test_the_build_and_its_fallback_install_the_pinned_versions(tmp_path: Path) -> None:
    build({}, True, tmp_path, "request_path")
    first, fallback = (tmp_path / "pip.log").read_text().splitlines()
    assert "--constraint constraints.txt" in first
    assert "--constraint constraints.txt" in fallback
    assert any("constraints.txt" in text.split() for name, text in dockerfile() if name == "COPY")
