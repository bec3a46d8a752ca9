"""Tests that every module has a docstring whose first line is a sentence."""

from __future__ import annotations

import ast
from pathlib import Path

_PACKAGE = Path(__file__).parents[2] / "blumfeld"


def test_every_module_docstring_starts_with_a_sentence() -> None:
    complaints = []
    for path in sorted(_PACKAGE.rglob("*.py")):
        text = path.read_text()
        if path.name == "__init__.py" and not text.strip():
            continue
        docstring = ast.get_docstring(ast.parse(text))
        if not docstring or not docstring.splitlines()[0].endswith((".", ":", "?", "!")):
            complaints.append(f"{path.relative_to(_PACKAGE)}: no docstring that begins with a sentence")
    assert complaints == []
