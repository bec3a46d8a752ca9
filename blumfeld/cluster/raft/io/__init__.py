"""The files, threads and connections that carry out the Raft state machine's effects."""
