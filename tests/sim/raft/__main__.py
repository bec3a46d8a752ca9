"""Runs the Raft simulation and reports the faults and events.

python -m tests.sim.raft --seeds 300            run seeds 0 to 299
python -m tests.sim.raft --seed 42              replay one seed
python -m tests.sim.raft --plants               find a seed that detects each planted bug
"""

from __future__ import annotations

import sys

from tests.sim.raft.planted_bugs import PLANTS
from tests.sim.raft.world import EVENTS, FAULTS, STEPS, World
from tests.sim.seeds import Simulation


def committed(world: World) -> int:
    return world.invariants.committed_records


SIMULATION = Simulation("raft", World, (*FAULTS, *EVENTS), PLANTS, "offsets committed", committed, STEPS)
run_seeds, find_plant = SIMULATION.run_seeds, SIMULATION.find_plant

if __name__ == "__main__":
    sys.exit(SIMULATION.main(__doc__))
