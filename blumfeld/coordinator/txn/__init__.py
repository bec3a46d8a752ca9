"""The transaction coordinator, which stores its state in `__transaction_state`.

`transaction_coordinator.py` is the entry point. `machine.py` decides without I/O, `state.py` has the states and
`records.py` the log formats. `marker_sender.py` sends transaction markers, and `marker_writer.py` appends them.
"""
