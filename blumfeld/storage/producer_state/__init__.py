"""The producer state of a log, for idempotence and transactions, and its snapshots."""
