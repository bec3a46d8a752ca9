"""Runs the benchmarks at their smallest size, without Apache Kafka, and checks that every row has a value.

The three-node benchmark is by far the slowest and runs only with `--full`.
"""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

import pytest

from bench import __main__ as everything
from bench import (
    background,
    broker,
    cluster,
    failover,
    metrics,
    neighbours,
    protocol,
    rebalance,
    scale,
    topic_churn,
    topics,
    transactions,
    workloads,
)

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="benchmarks read /proc")


def rows(output: str, column: int = 3) -> dict[str, str]:
    """Return Blumfeld's column of a Markdown table, by row name."""
    cells = [[cell.strip() for cell in line.split("|")] for line in output.splitlines() if line.startswith("|")]
    return {row[1]: row[column] for row in cells[2:]}


@pytest.mark.slow
def test_broker_benchmark_fills_every_row(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker, "SETTLE_S", 0.05)
    monkeypatch.setattr(broker, "PAUSE_S", 0.0)
    assert broker.main(["--alone", "--starts", "1", "--repeats", "1", "--scale", "0.001", "--warm-up", "0"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 20
    assert all(found.values())


@pytest.mark.slow
def test_topics_benchmark_fills_every_row(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topics, "SETTLE_S", 0.05)
    assert topics.main(["--alone", "--topics", "10", "--rounds", "1", "--watch", "0.05"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 8
    assert all(found.values())


@pytest.mark.slow
def test_topic_churn_benchmark_fills_every_row(capsys, monkeypatch):
    monkeypatch.setattr(topic_churn, "SETTLE_S", 0.05)
    assert topic_churn.main(["--partitions", "200"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 4
    assert all(found.values())


@pytest.mark.slow
def test_neighbours_benchmark_fills_every_row(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(neighbours, "PAUSE_S", 0.0)
    assert neighbours.main(["--alone", "--repeats", "1", "--scale", "0.01", "--watch", "0.2"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 2 * len(neighbours.ROWS) + 2
    assert all(found.values())


@pytest.mark.full
def test_cluster_benchmark_fills_every_row(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "LEAD_IN_S", 0.1)
    monkeypatch.setattr(failover, "RECOVERED_ACKS", 10)
    monkeypatch.setattr(failover, "SETTLE_S", 0.0)
    assert cluster.main(["--alone", "--rounds", "1", "--scale", "0.001", "--kills", "1"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 5 + 2 * len(failover.SCENARIOS)
    assert all(found.values())


@pytest.mark.interop
@pytest.mark.full
@pytest.mark.skipif(shutil.which("go") is None, reason="the load generator requires Go")
def test_workloads_benchmark_fills_every_row_for_both_checkouts(capsys: pytest.CaptureFixture[str]) -> None:
    size = ["--rounds", "1", "--nodes", "1", "--only", "small", "--seconds", "2", "--warm-up", "0"]
    assert workloads.main(["--alone", "--checkout", str(Path(__file__).parents[2]), *size]) == 0
    output = capsys.readouterr().out
    for column in (3, 4):
        assert len(rows(output, column)) == 3
        assert all(rows(output, column).values())


@pytest.mark.full
def test_background_benchmark_fills_every_row(capsys, monkeypatch):
    monkeypatch.setattr(background, "PARTITIONS", 1)
    assert background.main(["--alone", "--rounds", "1", "--records", "4000"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 3
    assert all(found.values())


@pytest.mark.slow
def test_scale_benchmark_fills_every_row(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scale, "SETTLE_S", 0.0)
    monkeypatch.setattr(scale, "VICTIMS", {"a broker": False})
    assert scale.main(["--alone", "--made", "10", "--rounds", "1", "--sizes", "30", "--watch", "0.05"]) == 0
    found = rows(capsys.readouterr().out, column=2)
    assert found["partitions"] == "30"
    assert len(found) == 4 + 2 + 11
    assert all(found.values())


@pytest.mark.slow
def test_transactions_benchmark_fills_every_row(capsys: pytest.CaptureFixture[str]) -> None:
    assert transactions.main(["--alone", "--rounds", "1", "--seconds", "0.05"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 2 * 2 * len(transactions.SIZES)
    assert all(found.values())


@pytest.mark.slow
def test_rebalance_benchmark_fills_every_row(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rebalance, "PAUSE_S", 0.0)
    monkeypatch.setattr(rebalance, "CONSUMER_INTERVAL_S", 0.1)
    monkeypatch.setattr(rebalance, "CLASSIC_INTERVAL_S", 0.1)
    assert rebalance.main(["--alone", "--rounds", "1", "--idle", "2"]) == 0
    found = rows(capsys.readouterr().out)
    assert len(found) == 3 * len(rebalance.KINDS) + 2
    assert all(found.values())


@pytest.mark.slow
def test_protocol_benchmark_evaluates_the_decode_goal(capsys: pytest.CaptureFixture[str]) -> None:
    assert protocol.main(["--scale", "0.001"]) == 0
    lines = capsys.readouterr().out.splitlines()
    (judged,) = [line for line in lines if line.startswith("Produce v9, decode")]
    assert re.search(r"must be ≤ 2\.5×: (met|missed)$", judged)
    assert lines[-1].startswith(("missed: Produce v9, decode", "every goal"))


def test_metrics_benchmark_evaluates_its_goal(capsys: pytest.CaptureFixture[str]) -> None:
    metrics.main(["--rounds", "3", "--requests", "20"])
    assert re.search(
        r"additional cost with metrics +-?[\d.]+ µs of CPU +must be ≤ 2: (met|missed)", capsys.readouterr().out
    )


def test_single_broker_benchmarks_run_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[tuple[str, list[str]]] = []

    def run(name: str, arguments: list[str]) -> int:
        ran.append((name, arguments))
        return 0

    monkeypatch.setattr(everything, "run", run)
    common = ["--alone", "--patience", "5"]
    assert everything.main(common) == 0
    assert ran == [("broker", common), ("topics", common), ("protocol", [])]
    assert everything.main(["topics", "--rounds", "1"]) == 0
    assert ran[3:] == [("topics", ["--rounds", "1"])]
    with pytest.raises(SystemExit):
        everything.main(["--rounds", "1"])
    assert everything.main(["nonsense"]) == 2
    assert len(ran) == 4
