"""The Raft state machine, which receives events and returns the I/O actions (effects) for its caller to execute."""
