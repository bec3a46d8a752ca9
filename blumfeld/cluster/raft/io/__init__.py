"""The disk, thread and network I/O that is performed on behalf of the Raft state machine."""
