"""Runs the share group simulation and reports the faults and events.

python -m tests.sim.shares --seeds 300      run seeds 0 to 299
python -m tests.sim.shares --seed 42        replay one seed
python -m tests.sim.shares --plants         find a seed that detects each planted bug
"""

from __future__ import annotations

import sys

from tests.sim.seeds import Simulation
from tests.sim.shares.planted_bugs import PLANTS
from tests.sim.shares.world import EVENTS, FAULTS, World


def delivered(world: World) -> int:
    return len(world.checks.delivered)


SIMULATION = Simulation("shares", World, (*FAULTS, *EVENTS), PLANTS, "records", delivered)
run_seeds, find_plant = SIMULATION.run_seeds, SIMULATION.find_plant

if __name__ == "__main__":
    sys.exit(SIMULATION.main(__doc__))
