"""The group coordinator, which stores its state in `__consumer_offsets`.

`group_coordinator` is the entry point, and `share_group_service` is the entry point for share groups. They drive one
I/O-free state machine per partition:

- `group_metadata_manager`: dispatches requests, timeouts and replayed records.
- `classic`, `member`, `state`: the state of a classic group.
- `join`, `sync`, `rebalance`: the classic rebalance protocol.
- `offset_store`, `offsets`: committed offsets and the offset APIs.
- `overview`, `expiry`: describing, listing, deleting and expiring groups.
- `records`, `offset_records`: Kafka's record formats.
- `consumer`, `share`, `streams`: the group types with broker-side assignment. `modern` has their shared code.

A coordinator deletes a topic's offsets when it applies the topic's deletion. It does not compare topic IDs for a
request by name or at loading. `blumfeld recover strays` can restore a log under a new topic ID, and groups must then
resume at offsets that have the old ID. The command may run on a node that can change neither the metadata nor
`__consumer_offsets`, so the coordinator cannot distinguish a restored topic from a recreated one.

Classic groups (`coordinator/group/state.py`) handle each join, sync and heartbeat in constant time.

Consumer groups (KIP-848) are assigned inside the heartbeat handler, or in time slices if they exceed 100 members or
1,000 partitions.

`docs/reference/compatibility.md` and `docs/internals/coordinator.md` list the differences from Apache Kafka.
"""
