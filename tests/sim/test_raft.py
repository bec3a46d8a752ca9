"""Runs seeds of the Raft simulation, and checks its fault coverage and its detection of planted bugs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.sim.raft.__main__ import SIMULATION, find_plant, run_seeds
from tests.sim.raft.planted_bugs import PLANTS, Patcher, forget_the_fsync
from tests.sim.raft.world import EVENTS, FAULTS, STEPS, World

SEEDS = 80


@pytest.mark.slow
def test_raft_invariants_hold_and_every_fault_occurs() -> None:
    occurrences, steps, committed, failures = run_seeds(0, SEEDS)
    assert not failures, f"replay: python -m tests.sim.raft --seed {failures[0][0]}\n{failures[0][1]}"
    assert steps >= SEEDS * STEPS
    assert committed >= SEEDS * 50
    for what in (*FAULTS, *EVENTS):
        share = occurrences[what] / SEEDS
        print(f"{what:<22} in {100 * share:5.1f} % of seeds")
        assert share >= 0.05, f"{what}: in {share:.1%} of seeds only"


@pytest.mark.slow
@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
def test_planted_bug_is_detected_within_1000_seeds(plant: Callable[[Patcher], None]) -> None:
    assert find_plant(plant) is not None


@pytest.mark.slow
def test_simulation_is_deterministic() -> None:
    def life(seed: int) -> object:
        world = World(seed).run()
        ends = [(replica.core.epoch, replica.core.log.end, replica.applied) for replica in world.replicas]
        return world.now, world.steps, world.counts, ends

    assert life(7) == life(7)
    assert life(7) != life(8)


def test_failing_seed_prints_the_replay_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    forget_the_fsync(monkeypatch)
    monkeypatch.setattr("sys.argv", ["sim", "--seeds", "2", "--steps", "500"])
    assert SIMULATION.main("") == 1
    assert "python -m tests.sim.raft --steps 500 --seed 0" in capsys.readouterr().out
