"""Tests that a plain broker start imports no optional features, because imports dominate the startup time."""

from __future__ import annotations

import os
from pathlib import Path

from blumfeld.launch.processes.broker import BrokerProcess

MAX_OWN_MODULES = 380
"""Each module costs about 0.5 ms. Before raising this limit, consider importing the new module on first use."""
OPTIONAL = (
    "blumfeld.broker.api.describe_configs",
    "blumfeld.client",
    "blumfeld.cluster.controller.api.alter_configs",
    "blumfeld.console",
    "blumfeld.control",
    "blumfeld.coordinator.share",
    "blumfeld.coordinator.txn",
    "blumfeld.metrics",
    "blumfeld.registry",
    "blumfeld.schemas",
    "blumfeld.security.sasl",
    "blumfeld.security.tls",
    "blumfeld.testing",
    "difflib",
    "email",
    "http",
    "importlib.metadata",
)


def test_a_plain_start_imports_no_optional_features(tmp_path: Path) -> None:
    log = tmp_path / "log"
    arguments = ["up", "--port", "0", "--data", str(tmp_path / "data")]
    process = BrokerProcess(arguments, ready_file=str(tmp_path / "ready"), log_file=str(log))
    process.start({**os.environ, "PYTHONPROFILEIMPORTTIME": "1"})
    try:
        process.wait_ready(120)
    finally:
        process.kill()
    lines = log.read_text(encoding="utf-8").splitlines()
    imported = {line.rpartition("|")[2].strip() for line in lines if line.startswith("import time:")}
    assert "blumfeld.node.server" in imported
    assert not imported.intersection(OPTIONAL)
    assert sum(name.startswith("blumfeld.") for name in imported) <= MAX_OWN_MODULES
