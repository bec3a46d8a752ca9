"""Share groups (KIP-932), whose members consume the same partitions cooperatively, record by record.

- `groups`: heartbeats, timers and replay.
- `group`: the group and member state.
- `states`: tracks the partitions for which share state exists.
- `simple`: the assignor.
- `records`: Kafka's record formats.
"""
