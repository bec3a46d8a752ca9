"""Tests for the CPU, memory and file descriptor statistics of the process."""

from __future__ import annotations

import os

import pytest

from blumfeld.env import process


def has_procfs() -> bool:
    try:
        return bool(os.listdir("/proc/self"))
    except FileNotFoundError:
        return False


def test_cpu_time_increases() -> None:
    before = process.process_cpu_s(), process.thread_cpu_s()
    sum(range(100_000))
    assert process.process_cpu_s() > before[0]
    assert process.thread_cpu_s() > before[1]


@pytest.mark.skipif(not has_procfs(), reason="requires /proc (Linux)")
def test_resident_memory_and_open_files_are_reported() -> None:
    assert 1 << 20 < (process.resident_bytes() or 0) < 1 << 36
    before = process.open_files()
    assert before is not None
    descriptor = os.open(os.devnull, os.O_RDONLY)
    assert process.open_files() == before + 1
    os.close(descriptor)


def test_statistics_are_none_without_procfs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "DESCRIPTORS", "/nowhere")
    monkeypatch.setattr(process, "MEMORY", "/nowhere")
    assert (process.open_files(), process.resident_bytes()) == (None, None)
