"""Runs the transaction simulation and reports the faults and events.

python -m tests.sim.transactions --seeds 300      run seeds 0 to 299
python -m tests.sim.transactions --seed 42        replay one seed
python -m tests.sim.transactions --plants         find a seed that detects each planted bug
"""

from __future__ import annotations

import sys

from tests.sim.seeds import Simulation
from tests.sim.transactions.planted_bugs import PLANTS
from tests.sim.transactions.world import EVENTS, FAULTS, World


def begun(world: World) -> int:
    return world.checks.begun


SIMULATION = Simulation("transactions", World, (*FAULTS, *EVENTS), PLANTS, "transactions", begun)
run_seeds, find_plant = SIMULATION.run_seeds, SIMULATION.find_plant

if __name__ == "__main__":
    sys.exit(SIMULATION.main(__doc__))
