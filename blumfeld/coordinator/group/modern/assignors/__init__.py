"""Server-side assignors: pure functions of the members, their subscriptions and the previous assignment.

- `spec`: the input of an assignor.
- `range`: contiguous ranges, which co-partition topics of equal size.
- `uniform`: a balanced, sticky assignment for homogeneous subscriptions.
- `uniform_mixed`: the same for heterogeneous subscriptions.

An assignor is a generator that yields periodically, so that other requests can run, and returns the assignment. Given
members and topics in the same order, the results equal those of Apache Kafka's assignors.
"""
