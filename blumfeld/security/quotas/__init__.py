"""Client quotas: sliding-window rates, token buckets and quota lookup.

The package does no I/O. Callers pass `now_ms`, the time of a monotonic clock in milliseconds.
"""
