"""The share coordinator, which stores the delivery state of share groups in `__share_group_state`.

`share_coordinator` is the entry point, and `persister` is its client. `machine` is the I/O-free state machine, `state`
and `batches` hold the state of one share partition, and `records` has the record formats.
"""
