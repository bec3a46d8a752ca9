"""The broker side of chaos mode, the audit and `crash-test`: observing clients and choosing faults for them."""
