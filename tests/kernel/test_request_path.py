"""The compiled request path is used completely or not at all. `make test-compiled` runs these tests."""

from __future__ import annotations

import ast
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import blumfeld
from blumfeld.kernel import REQUEST_PATH_FORM
from blumfeld.kernel.build import request_path_modules
from blumfeld.kernel.naming import REQUEST_PATH_LIBRARY
from blumfeld.protocol import native_source
from blumfeld.testing import Cluster

PACKAGE = Path(blumfeld.__file__).parent
MODULES = request_path_modules()
PRINT_FORMS = f"""
import importlib
modules = [importlib.import_module(name) for name in {MODULES}]
print(*{{"interpreted" if module.__file__.endswith(".py") else "compiled" for module in modules}})
"""
PYTESTER_TWICE = """
import pytest

@pytest.mark.parametrize("run", [1, 2])
def test_run(pytester, run):
    pytester.makepyfile("def test_it(kafka): kafka.produce('a', 'x'); kafka.assert_produced('a', 'x')")
    pytester.runpytest("-p", "blumfeld.testing.plugin").assert_outcomes(passed=1)
"""
needs_library = pytest.mark.skipif(REQUEST_PATH_FORM != "compiled", reason="not compiled; run make test-compiled")


def run(script: str, directory: Path, **variables: str) -> str:
    environment = {**os.environ, "BLUMFELD_REQUEST_PATH": "", **variables}
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=directory, env=environment, capture_output=True, text=True
    )
    return (done.stdout + done.stderr).strip()


def test_the_list_names_existing_modules_once() -> None:
    assert len(set(MODULES)) == len(MODULES)
    assert [name for name in MODULES if not (PACKAGE.parent / f"{name.replace('.', '/')}.py").exists()] == []


@pytest.mark.slow
def test_exactly_the_compiled_modules_say_that_they_are_compiled() -> None:
    noted = {
        ".".join(file.relative_to(PACKAGE.parent).with_suffix("").parts)
        for file in PACKAGE.rglob("*.py")
        if b'"""\n# mypyc compiles ' in file.read_bytes()
    }
    generated = {"blumfeld.protocol.native_wire", *(f"blumfeld.protocol.messages.{n}" for n in native_source.MODULES)}
    assert noted == {*MODULES, *generated} - {"blumfeld.kernel.source"}  # the kernel's docstring has its own rules


@pytest.mark.slow
def test_no_nested_function_captures_another() -> None:
    """Compiled, the two would form a reference cycle, which keeps a request's data in memory."""
    functions = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
    captured = set()
    for module in MODULES:
        tree = ast.parse((PACKAGE.parent / f"{module.replace('.', '/')}.py").read_bytes())
        for outer in (node for node in ast.walk(tree) if isinstance(node, functions)):
            nested = [node for node in ast.walk(outer) if isinstance(node, functions) and node is not outer]
            used = {node.id for inner in nested for node in ast.walk(inner) if isinstance(node, ast.Name)}
            captured |= {f"{module}: {inner.name}" for inner in nested if getattr(inner, "name", None) in used}
    assert captured == set()


@pytest.mark.slow
def test_the_interpreted_form_needs_no_package_of_mypy(tmp_path: Path) -> None:
    missing = dict.fromkeys(["librt", "mypy_extensions", REQUEST_PATH_LIBRARY])
    script = f"import sys; sys.modules.update({missing}){PRINT_FORMS}"
    assert run(script, tmp_path) == "interpreted"
    assert "request path cannot be used" in run(script, tmp_path, BLUMFELD_REQUEST_PATH="compiled")


@needs_library
def test_the_compiled_form_needs_no_package_of_mypy(tmp_path: Path) -> None:
    script = f"import sys; sys.modules.update(librt=None, mypy_extensions=None){PRINT_FORMS}"
    assert run(script, tmp_path) == "compiled"
    assert run(PRINT_FORMS, tmp_path, BLUMFELD_KERNEL="interpreted") == "interpreted"


@needs_library
def test_edited_source_runs_instead_of_the_compiled_code(tmp_path: Path) -> None:
    shutil.copytree(PACKAGE, tmp_path / "blumfeld")
    assert run(PRINT_FORMS, tmp_path) == "compiled"
    file = tmp_path / f"{MODULES[-1].replace('.', '/')}.py"
    file.write_text(f"{file.read_text()}print('edited')\n")
    assert run(PRINT_FORMS, tmp_path).split() == ["edited", "interpreted"]
    assert "a source file has changed" in run(PRINT_FORMS, tmp_path, BLUMFELD_REQUEST_PATH="compiled")


@needs_library
def test_the_hash_covers_every_compiled_module() -> None:
    from blumfeld.kernel import _request_path as library

    assert set(MODULES) <= library.MODULES
    assert {f"{name.removeprefix('blumfeld.').replace('.', '/')}.py" for name in MODULES} <= set(library.SOURCES)


@needs_library
def test_pytest_does_not_load_the_sources_to_rewrite_assertions(tmp_path: Path) -> None:
    (tmp_path / "test_forms.py").write_text(f"def test_forms():\n    exec({PRINT_FORMS!r}, {{}})\n")
    script = "import blumfeld, pytest; pytest.main(['-qs'])"  # pytest's hook is installed after Blumfeld's
    assert run(script, tmp_path).splitlines()[0] == "compiled"


@pytest.mark.slow
def test_the_fixtures_work_in_a_second_run_of_pytester(tmp_path: Path) -> None:
    """pytester removes the modules that a run has imported, and the library cannot run a module again."""
    (tmp_path / "test_twice.py").write_text(PYTESTER_TWICE)
    script = "import pytest; pytest.main(['-q', '-p', 'pytester', '-p', 'blumfeld.testing.plugin'])"
    assert "2 passed" in run(script, tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").splitlines()[-1]


@pytest.mark.slow
def test_the_whole_package_can_be_imported_again(tmp_path: Path) -> None:
    script = f"""import sys{PRINT_FORMS}
for name in [name for name in sys.modules if name.startswith("blumfeld")]:
    del sys.modules[name]{PRINT_FORMS}"""
    assert run(script, tmp_path).split() == [REQUEST_PATH_FORM, "interpreted"]


@needs_library
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_broker_processes_use_the_compiled_form() -> None:
    from blumfeld.kernel import _request_path as library

    with Cluster() as cluster:
        [broker] = cluster.brokers.values()
        assert library.__file__ in Path(f"/proc/{broker.pid}/maps").read_text()
