"""The test API for injected faults, the brokers' clock and the request log."""
