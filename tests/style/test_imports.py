"""Imports have no cycles at run time, including imports inside functions."""

from __future__ import annotations

import re
from graphlib import TopologicalSorter
from pathlib import Path

import grimp

_ROOT = Path(__file__).parents[2]


def test_the_package_has_no_import_cycles() -> None:
    graph = grimp.build_graph("blumfeld", exclude_type_checking_imports=True, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    imports["blumfeld"].discard("blumfeld.testing")  # A lazy attribute of the package that only users access.
    TopologicalSorter(imports).prepare()  # Raises CycleError, which lists the modules of a cycle.


def test_benchmarks_do_not_import_tests() -> None:
    pattern = re.compile(r"^\s*(from|import) tests\b", re.MULTILINE)
    assert [path.name for path in (_ROOT / "bench").rglob("*.py") if pattern.search(path.read_text())] == []
