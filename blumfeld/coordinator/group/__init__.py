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
"""
