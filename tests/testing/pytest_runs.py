"""Runs pytest with the plugin in a subprocess."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

PATIENCE_S = 200.0
PYTEST = [sys.executable, "-m", "pytest", "-c", os.devnull]


def run(directory: Path, *arguments: str, conftest: str = "", code: int = 0, **files: str) -> str:
    """Write the files, run pytest, assert that it exits with `code`, and return its output."""
    for name, text in {"conftest": conftest, **files}.items():
        (directory / f"{name}.py").write_text(dedent(text))
    command = [*PYTEST, "--rootdir", str(directory), "-rs", *arguments]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + (done.stderr if code else "")
