"""Runs the cluster simulation and reports the faults and events.

python -m tests.sim.cluster --seeds 300           run seeds 0 to 299
python -m tests.sim.cluster --seed 42             replay one seed
python -m tests.sim.cluster --plants              find a seed that detects each planted bug
"""

from __future__ import annotations

import sys

from tests.sim.cluster.planted_bugs import PLANTS
from tests.sim.cluster.world import EVENTS, FAULTS, STEPS, World
from tests.sim.seeds import Simulation

SIMULATION = Simulation("cluster", World, (*FAULTS, *EVENTS), PLANTS, steps=STEPS)
run_seeds, find_plant = SIMULATION.run_seeds, SIMULATION.find_plant

if __name__ == "__main__":
    sys.exit(SIMULATION.main(__doc__))
