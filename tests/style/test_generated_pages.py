"""The pages that docs/generate.py writes match the code."""

import ast
import re
import runpy
from pathlib import Path

import pytest

from blumfeld import testing
from blumfeld.cli.main import COMMANDS

DOCS = Path(__file__).parents[2] / "docs"


@pytest.fixture(scope="module")
def pages():
    return runpy.run_path(str(DOCS / "generate.py"))["pages"]()


def test_generated_pages_are_current(pages):
    stale = [name for name, text in pages.items() if (DOCS / "reference" / name).read_text(encoding="utf-8") != text]
    assert stale == [], "run `make docs` to regenerate these pages"


def test_the_examples_in_package_docstrings_stay_code(pages):
    for package in ("blumfeld.testing", "blumfeld.testing.simulation"):
        introduction = pages["testing-api.md"].partition(f"\n## {package}\n")[2].partition("\nContents:")[0]
        (example,) = re.findall(r"(?s)```python\n(.*?)```", introduction)
        assert ast.parse(example).body[-1].body


def test_every_command_and_exported_name_has_a_section(pages):
    for command in COMMANDS:
        assert f"\n### blumfeld {command}\n" in pages["commands.md"]
    for name in testing.__all__:
        assert f"\n### {getattr(testing, name).__name__}\n" in pages["testing-api.md"]
