"""Tests that the warning about a seed's encoding reaches pytest's summary."""

from __future__ import annotations

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.helpers import notices


@pytest.mark.slow
def test_the_warning_about_a_seed_becomes_a_note(tmp_path, monkeypatch):
    notes = []
    monkeypatch.setattr(notices, "note_takers", [lambda text, key: notes.append(text)])
    seed = tmp_path / "seed.json"
    seed.write_bytes(b'{"topics": {"t": {"records": ["\x80"]}}}')
    with Cluster(seed=seed) as cluster:
        cluster.kafka.seed(seed)
    at_start, later = notes
    assert "read as Windows-1252" in at_start
    assert later == at_start
