"""Simulates the controller and partition replication with seeded faults and disks that lose unsynced writes.

Run it with `python -m tests.sim.cluster --seeds 300`. The metadata log is a model (`tests/sim/raft` tests the real
one): appended records are committed after a delay, or lost in a controller failover. The controller logic, metadata
images, replica managers, fetch sessions, followers and log managers are the production code.
"""
