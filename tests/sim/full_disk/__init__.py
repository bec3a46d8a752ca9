"""The storage and full-cluster simulations with disks that fill up. Run them with `python -m tests.sim.full_disk`."""
