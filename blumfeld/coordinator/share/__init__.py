"""The share coordinator, which stores the delivery state of share groups in `__share_group_state`.

`share_coordinator.py` is the entry point, and `persister.py` is its client. `machine.py` decides without I/O,
`state.py` and `batches.py` hold the state of one partition, and `records.py` has the log formats.
"""
