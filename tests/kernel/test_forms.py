"""The compiled and the interpreted kernel agree, and the right one is imported."""

from __future__ import annotations

import inspect
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import blumfeld
from blumfeld.kernel import FORM, IS_COMPILED, REQUEST_PATH_FORM, kernel
from blumfeld.kernel.build import CompilationFailed, compile_kernel
from tests.kernel.agreement import compare, source

needs_extension = pytest.mark.skipif(not IS_COMPILED, reason="not compiled; run python -m blumfeld.kernel.build")


def run_python(*arguments: str, cwd: Path | None = None, **variables: str) -> str:
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, cwd=cwd, env={**os.environ, **variables}, check=True, capture_output=True, text=True
    ).stdout


@pytest.mark.slow
def test_the_source_agrees_with_the_oracle() -> None:
    tally = compare(source, seed=1, batches=1000)
    assert min(tally["valid"], tally["invalid"]) > 200


@pytest.mark.slow
@needs_extension
def test_both_forms_agree_on_mutated_batches() -> None:
    assert inspect.isbuiltin(kernel.find_timestamp)
    assert inspect.isfunction(source.find_timestamp)
    tally = compare(kernel, seed=2, batches=3000)
    assert min(tally["valid"], tally["invalid"]) > 600


@pytest.mark.slow
@needs_extension
@pytest.mark.skipif(REQUEST_PATH_FORM == "compiled", reason="test_request_path.py covers this form")
def test_an_extension_is_ignored_after_its_source_changes(tmp_path: Path) -> None:
    package = shutil.copytree(Path(source.__file__).parent, tmp_path / "blumfeld" / "kernel")
    (package.parent / "__init__.py").touch()
    script = "import sys; sys.path.insert(0, ''); from blumfeld.kernel import *; print(FORM, kernel.STEPS_PER_PAUSE)"
    assert run_python("-c", script, cwd=tmp_path).split() == ["compiled", str(source.STEPS_PER_PAUSE)]
    with (package / "source.py").open("a") as file:
        file.write("STEPS_PER_PAUSE = 7\n")
    assert run_python("-c", script, cwd=tmp_path).split() == ["interpreted", "7"]


@pytest.mark.slow
def test_version_reports_the_form() -> None:
    first = f"blumfeld, version {blumfeld.__version__}"
    assert run_python("-m", "blumfeld", "--version").splitlines() == [
        first,
        f"kernel: {FORM}",
        f"request path: {REQUEST_PATH_FORM}",
    ]
    output = run_python("-m", "blumfeld", "--version", BLUMFELD_KERNEL="interpreted")
    assert output.splitlines() == [first, "kernel: interpreted", "request path: interpreted"]


@pytest.mark.full
def test_a_failing_compiler_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", "false")
    with pytest.raises(CompilationFailed):
        compile_kernel(tmp_path)


@pytest.mark.slow
@needs_extension
def test_the_storage_simulation_passes_with_the_interpreted_form() -> None:
    script = "from tests.sim.storage.__main__ import run_seeds; print(run_seeds(0, 5)[1])"
    assert run_python("-c", script, cwd=Path(__file__).parents[2], BLUMFELD_KERNEL="interpreted").strip() == "[]"
