"""The Raft state machine. It does no I/O: it turns events into effects."""
