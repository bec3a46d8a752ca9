"""The parts of the producer: sending, idempotence, partitioning and transactions."""
