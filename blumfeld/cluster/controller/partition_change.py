"""One partition's next state as a PartitionChangeRecord: elections, ISR, replicas, reassignment, directories.

Owns the rules by which a partition may change; every decider that touches a partition comes here. Must never know why
it changes.

Elections, in order, among replicas that are acceptable (active, directory online):
  the sitting leader if it is in the ISR (for PREFERRED: the preferred replica before it) → first replica in the ISR,
  in replica order → where the ISR is empty, first eligible replica → the replica that `unclean_recovery.py` chooses by
  comparing logs → nobody: leader −1. A leader chosen by comparing logs is the whole ISR, and RECOVERING.

Eligible leader replicas (KIP-966, eligible.leader.replicas.version 1) left the ISR when it fell below
min.insync.replicas, or after that. Since then no leader has committed anything, so they have all that is committed: a
broker that died uncleanly excepted.

The last known ELR lists the other replicas that held every committed record when they left the ISR or ELR. It is
cleared as soon as a live leader can commit without them. A leader that the controller has not heard from may have died
together with them, so it does not clear the list. Without a leader, the list begins with the last leader, which is all
that Apache Kafka stores there.

Invariants
- With them, a replica is in the ISR, or eligible, or neither; none is eligible while the ISR is large enough. The ISR
  may be empty. Without them it never is: the last member stays, and the leader becomes −1.
- The leader epoch rises wherever the record sets a leader, even to the same one; removing a replica does that (a
  removed leader or follower must not go on in the old epoch). An ISR shrink does not, from metadata.version 12.
- The partition epoch rises with every change.
- A reassignment completes in the change by which the last adding replica is in the ISR.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from blumfeld.cluster.metadata.topics import NO_LEADER, NO_LEADER_CHANGE, RECOVERING, PartitionRegistration
from blumfeld.protocol.messages.metadata_log import PartitionChangeRecord


class Election(Enum):
    """Who may become leader."""

    ONLINE = "online"
    """A member of the ISR; the sitting leader stays if it can."""
    PREFERRED = "preferred"
    """A member of the ISR; the preferred replica if it can."""
    UNCLEAN = "unclean"
    """The best active replica, if no member of the ISR can: acknowledged records may be lost."""


class Target(NamedTuple):
    """What is asked of a partition; None leaves things as they are."""

    isr: Sequence[int] | None = None
    replicas: Sequence[int] | None = None
    removing: Sequence[int] | None = None
    adding: Sequence[int] | None = None
    recovery_state: int | None = None
    directories: Mapping[int, bytes] | None = None
    lost: int = NO_LEADER
    """A replica whose broker died uncleanly: what it had may be gone. (It is not in `isr` either.)"""


Recovery = Callable[[Sequence[int], Sequence[int], Sequence[int]], int]
"""(replicas, ISR or else ELR, last known ELR) → the leader chosen by comparing logs, or NO_LEADER."""


def change_partition(
    partition: PartitionRegistration,
    topic_id: bytes,
    index: int,
    target: Target,
    *,
    acceptable: Callable[[int, bytes], bool],
    default_directory: Callable[[int], bytes],
    recover: Recovery,
    is_alive: Callable[[int], bool],
    has_log: Callable[[int, bytes], bool],
    min_in_sync: int | None = None,
    election: Election = Election.ONLINE,
) -> PartitionChangeRecord | None:
    """The record that takes `partition` to `target`, electing a leader where one is needed; None if nothing changes.

    Args:
        acceptable: whether a replica in that directory may lead at all: active, and the directory online.
        default_directory: where a broker puts a replica that is new to it.
        recover: chooses the leader when no ISR or ELR member can lead.
        is_alive: whether the controller currently receives heartbeats from a broker.
        has_log: whether the log of a replica in that directory may still exist.
        min_in_sync: the topic's min.insync.replicas; None: there are no eligible leader replicas.
    """
    record = PartitionChangeRecord(topic_id=topic_id, partition_id=index)
    isr = partition.isr if target.isr is None else tuple(target.isr)
    replicas = partition.replicas if target.replicas is None else tuple(target.replicas)
    removing = partition.removing_replicas if target.removing is None else tuple(target.removing)
    adding = partition.adding_replicas if target.adding is None else tuple(target.adding)

    completed = complete_reassignment(replicas, isr, removing, adding)
    if completed is not None:
        replicas, isr = completed
        removing = adding = ()

    eligible = _eligible(partition, replicas, isr, target.lost, min_in_sync)
    last_known = () if min_in_sync is None else _last_known(partition, replicas, isr, eligible)
    leader, unclean = _elect(partition, replicas, isr or eligible, acceptable, election), False
    if leader == NO_LEADER:
        if min_in_sync is not None:
            last_known = _with_last_leader(partition, isr, last_known)
        leader = recover(replicas, isr or eligible, last_known)
        unclean = leader != NO_LEADER
    if leader != partition.leader:
        record.leader = leader
        if unclean or leader in eligible:
            isr = (leader,)
    elif replicas != partition.replicas and not set(partition.replicas) <= set(replicas):
        record.leader = leader  # a replica goes: the epoch must rise

    if isr != partition.isr and (isr or min_in_sync is not None):
        record.isr = list(isr)
    _set_assignment(record, partition, replicas, removing, adding, target.directories, default_directory)
    recovery_state = partition.leader_recovery_state if target.recovery_state is None else target.recovery_state
    if unclean and leader != partition.leader:
        recovery_state = RECOVERING
    if recovery_state != partition.leader_recovery_state:
        record.leader_recovery_state = recovery_state
    if eligible or partition.elr:
        if unclean or _may_commit(leader, isr, replicas, min_in_sync):
            eligible = []
        eligible = [replica for replica in eligible if replica not in isr]
        if set(eligible) != set(partition.elr):
            record.eligible_leader_replicas = eligible
    if min_in_sync is not None:
        if unclean:
            last_known = ()
        elif last_known and leader != NO_LEADER and is_alive(leader):
            # A broker does not recreate a lost replica while it is listed, so that replica could never catch up.
            may_commit = _may_commit(leader, isr, replicas, min_in_sync)
            last_known = () if may_commit else tuple(r for r in last_known if has_log(r, partition.directory(r)))
        if last_known != partition.last_known_elr:
            record.last_known_elr = list(last_known)
    return record if _changes_something(record) else None


def _may_commit(leader: int, isr: Sequence[int], replicas: Sequence[int], min_in_sync: int | None) -> bool:
    """Whether records may be committed from here on, which only who is in sync then has.

    The leader goes by the same rule: not while fewer are in sync than min.insync.replicas, and than there are replicas.
    """
    if min_in_sync is None:
        return leader != NO_LEADER
    return len(isr) >= min_in_sync or len(isr) >= len(replicas)


def _eligible(
    partition: PartitionRegistration, replicas: Sequence[int], isr: Sequence[int], lost: int, min_in_sync: int | None
) -> list[int]:
    """Who is not in sync, and yet has all that is committed: it has left since nothing was committed any more."""
    if min_in_sync is not None and _may_commit(NO_LEADER, isr, replicas, min_in_sync):
        return []
    known = {*partition.elr, *(() if min_in_sync is None else partition.isr)}
    return sorted(known.intersection(replicas).difference(isr, (lost,)))


def _elect(
    partition: PartitionRegistration,
    replicas: Sequence[int],
    candidates: Sequence[int],
    acceptable: Callable[[int, bytes], bool],
    election: Election,
) -> int:
    """Return the leader among the ISR or ELR members in `candidates`, or NO_LEADER."""
    first = replicas[:1] if election is Election.PREFERRED else ()
    for replica in (*first, partition.leader, *replicas):
        if replica in candidates and acceptable(replica, partition.directory(replica)):
            return replica
    return NO_LEADER


def _last_known(
    partition: PartitionRegistration, replicas: Sequence[int], isr: Sequence[int], eligible: Sequence[int]
) -> tuple[int, ...]:
    """Return the last known ELR, extended by the replicas that leave the ISR or ELR in this change."""
    known = dict.fromkeys((*partition.last_known_elr, *partition.isr, *partition.elr))
    return tuple([r for r in known if r not in isr and r not in eligible and r in replicas])


def _with_last_leader(
    partition: PartitionRegistration, isr: Sequence[int], last_known: tuple[int, ...]
) -> tuple[int, ...]:
    """Return the last known ELR of a partition without a leader: the last leader comes first."""
    if partition.has_leader:
        first: tuple[int, ...] = (partition.leader,)
    else:
        first = partition.last_known_elr[:1] or (() if isr else partition.isr[:1])
    return (*first, *(replica for replica in last_known if replica not in first))


def _set_assignment(
    record: PartitionChangeRecord,
    partition: PartitionRegistration,
    replicas: tuple[int, ...],
    removing: tuple[int, ...],
    adding: tuple[int, ...],
    directories: Mapping[int, bytes] | None,
    default_directory: Callable[[int], bytes],
) -> None:
    stay = replicas == partition.replicas
    if directories or not stay:
        known = dict(zip(partition.replicas, partition.directories, strict=True))
        known.update(directories or {})
        wanted = [known[replica] if replica in known else default_directory(replica) for replica in replicas]
        if wanted != list(partition.directories):
            record.directories = wanted
    if not stay:
        record.replicas = list(replicas)
    if removing != partition.removing_replicas:
        record.removing_replicas = list(removing)
    if adding != partition.adding_replicas:
        record.adding_replicas = list(adding)


def _changes_something(record: PartitionChangeRecord) -> bool:
    return (
        record.leader != NO_LEADER_CHANGE
        or record.isr is not None
        or record.replicas is not None
        or record.removing_replicas is not None
        or record.adding_replicas is not None
        or record.leader_recovery_state != -1
        or record.directories is not None
        or record.eligible_leader_replicas is not None
        or record.last_known_elr is not None
    )


def complete_reassignment(
    replicas: Sequence[int], isr: Sequence[int], removing: Sequence[int], adding: Sequence[int]
) -> tuple[tuple[int, ...], tuple[int, ...]] | None:
    """(replicas, ISR) once the reassignment can be completed; None while it cannot, or there is none.

    All that are being added must be in sync. Where the replication factor falls, all that stay must be, so that
    completing never makes the ISR smaller than it need be.
    """
    if not removing and not adding:
        return None
    new_isr = tuple(replica for replica in isr if replica not in removing)
    new_replicas = tuple(replica for replica in replicas if replica not in removing)
    if not new_isr or not new_replicas:
        return None
    if not set(adding) <= set(new_isr):
        return None
    if len(adding) < len(removing) and not set(new_replicas) <= set(new_isr):
        return None
    return new_replicas, new_isr
