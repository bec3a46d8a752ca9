"""Conversion between the quorum's wire messages and those of the Raft state machine."""
