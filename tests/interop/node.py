"""Runs KafkaJS programs with Node.js. npm installs KafkaJS into ~/.cache/blumfeld-node on first use."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.interop.clients.interface import TIMEOUT_S

PROGRAMS = Path(__file__).parent / "node"
MODULES = Path.home() / ".cache" / "blumfeld-node"
FETCH_TIMEOUT_S = 120


def require_kafkajs() -> Path:
    """Return the node_modules directory, or skip the test if KafkaJS cannot be installed."""
    return require_packages(PROGRAMS, MODULES)


def require_packages(programs: Path, cache: Path) -> Path:
    """Install the packages of `programs` into `cache` and return its node_modules directory, or skip the test."""
    fcntl = pytest.importorskip("fcntl", reason="locking the package cache needs POSIX")
    for program in ("node", "npm"):
        if shutil.which(program) is None:
            pytest.skip(f"needs Node: no `{program}` on the path")
    wanted, there = (programs / "package.json").read_text(), cache / "package.json"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "install.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # pytest's workers share the cache
        if not (cache / "node_modules" / ".package-lock.json").exists() or there.read_text() != wanted:
            _install(wanted, cache)
    return cache / "node_modules"


def _install(package_json: str, cache: Path) -> None:
    """Install from scratch, because npm takes the empty directories of an interrupted run for installed packages."""
    shutil.rmtree(cache / "node_modules", ignore_errors=True)
    (cache / "package-lock.json").unlink(missing_ok=True)
    (cache / "package.json").write_text(package_json)
    fetch = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", str(cache)]
    done = subprocess.run(fetch, capture_output=True, text=True, timeout=FETCH_TIMEOUT_S, check=False)
    if done.returncode:
        (cache / "node_modules" / ".package-lock.json").unlink(missing_ok=True)
        pytest.skip(f"needs packages that npm could not fetch: {done.stderr.strip()[-300:]}")


def run_node(program: str, words: Any) -> Any:
    """Run a program with JSON on its standard input and return its parsed JSON output."""
    environment = {**os.environ, "NODE_PATH": str(require_kafkajs()), "KAFKAJS_NO_PARTITIONER_WARNING": "1"}
    done = subprocess.run(
        ["node", str(PROGRAMS / program)],
        input=json.dumps(words),
        env=environment,
        capture_output=True,
        text=True,
        timeout=2 * TIMEOUT_S,
        check=True,
    )
    return json.loads(done.stdout)
