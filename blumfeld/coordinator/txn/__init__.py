"""The transaction coordinator, which stores its state in `__transaction_state`.

`transaction_coordinator` is the entry point. `transaction_state_manager` is the I/O-free state machine, `state` has the
transaction states, and `records` has the record formats. `marker_sender` sends transaction markers, and `marker_writer`
appends them.
"""
