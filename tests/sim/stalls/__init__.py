"""Pauses nodes inside each call that changes a cluster's state. `table.py` has the calls and their effects."""
