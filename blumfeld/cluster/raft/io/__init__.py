"""The disk, thread and network code that executes the effects of the Raft state machine."""
