"""The group coordinator, which stores its state in `__consumer_offsets`.

`group_coordinator.py` is the entry point, and `share_group_service.py` that of share groups. They drive one state
machine for each partition, which does no I/O:

machine.py        the door: every request, every deadline, replay
classic.py        a classic group: state, members, votes        member.py, state.py
join.py, sync.py  decisions of the classic protocol             rebalance.py: what they share
offset_store.py   committed offsets                             offsets.py: decisions about them
overview.py       describe, list, delete; expiry.py: the sweep
records.py        Kafka's record formats, key and value
modern/           what groups of the newer protocols share; consumer/, share/: one folder for each kind of them
"""
