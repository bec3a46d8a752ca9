"""Runs one seed of a simulation with disks that fill up."""

import traceback

from tests.sim.full_disk import cluster, storage

COMMAND = "python -m tests.sim.full_disk"
WORLDS = {"storage": storage.FullDiskWorld, "cluster": cluster.FullDiskWorld}


def run_seed(name, seed, *, with_trace):
    """Return the counts of the events, and a failure report that is empty if the seed passed."""
    world, report = WORLDS[name](seed), []
    try:
        world.run()
    except Exception as error:
        if with_trace:
            report += [world.universe.story(2000) if name == "cluster" else "", traceback.format_exc()]
        summary = str(error).partition("\n")[0]
        report.append(f"seed {seed}: {type(error).__name__}: {summary}")
        report.append(f"  replay: {COMMAND} {name} --first {seed} --seeds 1")
    return world.counts, "\n".join(report)
