"""Tests that processor output is recorded and that a hung processor is restarted."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.helpers.waiting import wait_until
from tests.robustness import transforming
from tests.robustness.history import History, Transaction
from tests.robustness.transforming import Transformers

FAKE_PROCESSOR = """
import time
for said in (
    "took 0:1 2:7", "committing 12.5", "committed", "took 0:2", "aborted", "setback Why: not", "took 0:2", "left open"
):
    print("aiokafka-0", said, flush=True)
while True:
    print("aiokafka-1 waits", flush=True)
    time.sleep(0.1)
"""


def test_processor_output_is_recorded_and_a_silent_processor_is_restarted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun: list[list[str]] = []

    def command(self: Transformers) -> list[str]:
        begun.append(real(self))
        return [sys.executable, "-c", FAKE_PROCESSOR if len(begun) == 1 else "input()"]

    real = Transformers._command
    monkeypatch.setattr(Transformers, "_command", command)
    monkeypatch.setattr(transforming, "PATIENCE_S", 1.0)
    monkeypatch.setattr(transforming, "START_S", 1.0)
    history = History()
    transformer = Transformers(history, tmp_path / "log", "aiokafka", 2, "servers", "source", "target", 3)
    transformer.start()
    wait_until(lambda: len(begun) >= 2)
    transformer.finish()
    found, other = history.transformers
    assert found.transactions == [
        Transaction(((0, 1), (2, 7)), committing=12.5, committed=True),
        Transaction(((0, 2),), committed=False),
        Transaction(((0, 2),), left=True),
    ]
    assert [setback.split(" ", 1)[1] for setback in found.setbacks] == ["Why: not", "no output for 1 s"]
    assert not found.failures + other.failures
    assert [words[-2:] for words in begun] == [
        ["aiokafka-0:0:0", "aiokafka-1:0:0"],
        ["aiokafka-0:1:3", "aiokafka-1:0:0"],
    ]
