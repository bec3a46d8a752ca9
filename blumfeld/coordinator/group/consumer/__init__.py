"""Consumer groups (KIP-848), in which the coordinator computes assignments and members reconcile incrementally.

- `groups`: the entry point for heartbeats, timeouts and replay.
- `requests`: heartbeat validation.
- `group`, `member`: the group and member state.
- `membership`: the effects of a member update on its group.
- `reconciliation`: moving a member from its current assignment to its target assignment.
- `regexes`: regular expression subscriptions.
- `classic_members`, `protocol`: support for members that use the classic protocol.
- `conversion`: online upgrade and downgrade between the protocols.
- `records`: Kafka's record formats.
"""
