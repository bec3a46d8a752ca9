"""Runs kfake, franz-go's in-memory fake cluster, as a single broker."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SOURCE = Path(__file__).parent / "kfake"
BUILD_TIMEOUT_S = 300.0


def build(directory: Path) -> Path | None:
    """Compile kfake into `directory`. Return the executable, or None if Go or the module is unavailable."""
    if shutil.which("go") is None:
        return None
    program = directory / "kfake"
    done = subprocess.run(["go", "build", "-o", str(program), "."], cwd=SOURCE, timeout=BUILD_TIMEOUT_S)
    return program if done.returncode == 0 else None


@contextmanager
def running(program: Path) -> Iterator[str]:
    """Run kfake and provide its bootstrap servers."""
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        yield process.stdout.readline().strip()  # Leaving the block closes its input, which stops it.
