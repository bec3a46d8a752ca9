"""Runs the group simulation and reports the faults and events.

python -m tests.sim.groups --seeds 300      run seeds 0 to 299
python -m tests.sim.groups --seed 42        replay one seed
python -m tests.sim.groups --plants         find a seed that detects each planted bug
"""

from __future__ import annotations

import sys

from tests.sim.groups.planted_bugs import PLANTS
from tests.sim.groups.world import EVENTS, FAULTS, World
from tests.sim.seeds import Simulation

SIMULATION = Simulation("groups", World, (*FAULTS, *EVENTS), PLANTS)
run_seeds, find_plant = SIMULATION.run_seeds, SIMULATION.find_plant

if __name__ == "__main__":
    sys.exit(SIMULATION.main(__doc__))
