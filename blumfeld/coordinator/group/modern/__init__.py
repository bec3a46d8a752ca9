"""Code shared by consumer (KIP-848), share (KIP-932) and streams (KIP-1071) groups.

- `kind`: the interface between the state machine and a group type.
- `group`: the base class of groups, with epochs, members, subscriptions and target assignments.
- `groups`: the base class for managing all groups of one type in a `__consumer_offsets` partition.
- `metadata`: topic metadata and the hash that detects changes to it.
- `target_assignment`: computing and writing target assignments in short time slices.
"""
