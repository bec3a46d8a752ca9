"""Handles broker registration, heartbeats, fencing, controlled shutdown, unregistration and log directory failures.

A registered broker starts as FENCED and moves between FENCED and UNFENCED. To stop, an unfenced broker goes through
CONTROLLED_SHUTDOWN to SHUTDOWN_NOW, which fences it again. A broker that is fenced or leads no partition goes to
SHUTDOWN_NOW directly.

Invariants:
- A broker's epoch is the offset of its registration record (KIP-631). A request with any other epoch is rejected with
  STALE_BROKER_EPOCH.
- While one incarnation of a broker is connected, another is rejected with DUPLICATE_BROKER_REGISTRATION. A disconnected
  incarnation can be replaced before its session expires by one with the same address and log directories, because two
  live processes cannot share those.
- A superseded incarnation is rejected, even while its successor is down.
- A new incarnation loses the leaderships of the previous one. The registration record is written last, so a controller
  failure cannot leave a registered broker with stale leaderships.
- A broker that does not present its previous epoch, which a clean shutdown stores, may have lost records. It is removed
  from every ELR (KIP-966).
- A controlled shutdown completes when the broker leads no partition and every active broker has applied the leader
  changes.
- If fencing, unfencing or a controlled shutdown affects many partitions, some change immediately and
  `reconcile_partitions` changes the rest in later steps. Other broker changes update all partitions at once.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from itertools import islice
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.api.elections import (
    Places,
    leader_and_isr_updates,
    leads_anything,
    partitions_where,
    updates_with,
    updates_without,
)
from blumfeld.cluster.controller.decision import ApiError, Decision, Turn
from blumfeld.cluster.controller.joint_shutdown import is_stopping, joint_updates, last_partner, should_wait_for_partner
from blumfeld.cluster.log_ends import LOG_ENDS_TAG
from blumfeld.cluster.metadata.directories import RESERVED_DIRECTORIES
from blumfeld.cluster.metadata.features import METADATA_VERSION
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse
from blumfeld.protocol.messages.metadata_log import (
    BrokerRegistrationChangeRecord,
    RegisterBrokerRecord,
    UnregisterBrokerRecord,
)
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse
from blumfeld.protocol.primitives import uuid_to_text

if TYPE_CHECKING:
    from blumfeld.cluster.controller.heartbeat_manager import BrokerSession
    from blumfeld.cluster.metadata.cluster import BrokerRegistration
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.protocol.schema import Record


MANY: Final = 250
"""The number of partition changes that take about 5 ms to compute."""


def check_broker_epoch(turn: Turn, broker_id: int, broker_epoch: int) -> ErrorCode:
    """Return STALE_BROKER_EPOCH if the broker is not registered with the given epoch, and NONE otherwise."""
    broker = turn.image.cluster.brokers.get(broker_id)
    fits = broker is not None and broker.epoch == broker_epoch
    return ErrorCode.NONE if fits else ErrorCode.STALE_BROKER_EPOCH


# BrokerRegistration (62)


def register_broker(turn: Turn, request: BrokerRegistrationRequest) -> Decision[BrokerRegistrationResponse]:
    """Register a broker. If the same incarnation registers again, it keeps its epoch and state."""
    refusal = _why_not_register(turn, request)
    if refusal is not None:
        return Decision([], BrokerRegistrationResponse(error_code=refusal.code))
    broker_id = request.broker_id
    existing = turn.image.cluster.brokers.get(broker_id)
    records: list[Record] = []
    fenced, in_controlled_shutdown = True, False
    if existing is not None and existing.incarnation_id == request.incarnation_id:
        epoch = existing.epoch
        fenced, in_controlled_shutdown = existing.fenced, existing.in_controlled_shutdown
    else:
        is_clean = existing is not None and existing.epoch == request.previous_broker_epoch
        records = updates_without(turn, broker_id, lost=not is_clean)
        if existing is None and len(turn.image.cluster.brokers) == 1:
            from blumfeld.cluster.controller.min_isr import min_in_sync_of_several

            records += min_in_sync_of_several(turn)
        epoch = turn.next_offset + len(records)
    records.append(
        RegisterBrokerRecord(
            broker_id=broker_id,
            incarnation_id=request.incarnation_id,
            broker_epoch=epoch,
            end_points=[
                RegisterBrokerRecord.Endpoint(
                    name=listener.name,
                    host=listener.host,
                    port=listener.port,
                    security_protocol=listener.security_protocol,
                )
                for listener in request.listeners
            ],
            features=[
                RegisterBrokerRecord.Feature(
                    name=feature.name,
                    min_supported_version=feature.min_supported_version,
                    max_supported_version=feature.max_supported_version,
                )
                for feature in request.features
            ],
            rack=request.rack,
            fenced=fenced,
            in_controlled_shutdown=in_controlled_shutdown,
            log_dirs=list(request.log_dirs),
        )
    )
    return Decision(records, BrokerRegistrationResponse(error_code=ErrorCode.NONE, broker_epoch=epoch), atomic=False)


def changes_many(image: MetadataImage, request: BrokerRegistrationRequest) -> bool:
    """Return whether a registration is slow to process because the previous incarnation is in many ISRs."""
    former = image.cluster.brokers.get(request.broker_id)
    if former is None or former.incarnation_id == request.incarnation_id:
        return False
    in_sync = partitions_where(image, lambda partition: former.id in partition.isr)
    return next(islice(in_sync, MANY, None), None) is not None


def _why_not_register(turn: Turn, request: BrokerRegistrationRequest) -> ApiError | None:
    if request.cluster_id != turn.settings.cluster_id:
        return ApiError(
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f"Expected cluster ID {turn.settings.cluster_id}, but got cluster ID {request.cluster_id}",
        )
    existing = turn.image.cluster.brokers.get(request.broker_id)
    if (
        existing is not None
        and existing.incarnation_id != request.incarnation_id
        and turn.sessions.is_valid(request.broker_id, existing.epoch, turn.now)
        and (turn.sessions.is_in_touch(request.broker_id) or not _is_at_the_place_of(existing, request))
    ):
        return ApiError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION, "Another broker is registered with that broker id and is alive."
        )
    if turn.sessions.is_superseded(request.broker_id, request.incarnation_id):
        return ApiError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            "This broker process has been replaced by a newer process with the same broker id.",
        )
    if request.is_migrating_zk_broker:
        return ApiError(ErrorCode.BROKER_ID_NOT_REGISTERED, "Controller does not support registering ZK brokers.")
    return _why_not_these_directories(turn, request) or _why_not_these_features(turn, request)


def _is_at_the_place_of(existing: BrokerRegistration, request: BrokerRegistrationRequest) -> bool:
    """Return whether the registering broker has a listener and all log directories of the registered incarnation.

    One matching listener is enough, because two processes cannot share a port. The other listeners may use ephemeral
    ports that change at every start.
    """
    addresses = {(listener.name, listener.host, listener.port) for listener in request.listeners}
    return (
        any((name, endpoint.host, endpoint.port) in addresses for name, endpoint in existing.listeners.items())
        and bool(existing.directories)
        and set(existing.directories) == set(request.log_dirs)
    )


def _why_not_these_directories(turn: Turn, request: BrokerRegistrationRequest) -> ApiError | None:
    directories = set(request.log_dirs)
    reason = None
    if not directories:
        reason = "No directories specified in request"
    elif any(int.from_bytes(directory, "big") < RESERVED_DIRECTORIES for directory in directories):
        reason = "Reserved directory ID in request"
    elif len(directories) != len(request.log_dirs):
        reason = "Duplicate directory ID in request"
    else:
        for other in turn.image.cluster.brokers.values():
            shared = directories.intersection(other.directories)
            if shared and other.id != request.broker_id:
                reason = f"Broker {other.id} is already registered with directory {uuid_to_text(shared.pop())}"
    return None if reason is None else ApiError(ErrorCode.INVALID_REGISTRATION, reason)


def _why_not_these_features(turn: Turn, request: BrokerRegistrationRequest) -> ApiError | None:
    ranges = {f.name: (f.min_supported_version, f.max_supported_version) for f in request.features}
    if METADATA_VERSION not in ranges:
        return ApiError(ErrorCode.INVALID_REGISTRATION, f"Request features do not contain '{METADATA_VERSION}'")
    features = turn.image.features
    finalized = dict.fromkeys(ranges, 0) | dict(features.levels) | {METADATA_VERSION: features.metadata_version}
    for name, level in finalized.items():
        low, high = ranges.get(name, (0, 0))
        if not low <= level <= high:
            return ApiError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"Unable to register because the broker does not support finalized version {level} of {name}."
                f" The broker wants a version between {low} and {high}, inclusive.",
            )
    return None


# BrokerHeartbeat (63)


class BrokerState(Enum):
    """The lifecycle state of a broker, as tracked by the controller."""

    FENCED = "fenced"
    UNFENCED = "unfenced"
    CONTROLLED_SHUTDOWN = "controlled shutdown"
    SHUTDOWN_NOW = "shutdown now"


def heartbeat(turn: Turn, request: BrokerHeartbeatRequest) -> Decision[BrokerHeartbeatResponse]:
    """Renew the broker's session and apply the state transition that it requests, if that is safe."""
    stale = check_broker_epoch(turn, request.broker_id, request.broker_epoch)
    if stale:
        return Decision([], BrokerHeartbeatResponse(error_code=stale, should_shut_down=False))
    broker = turn.image.cluster.brokers[request.broker_id]
    session = turn.sessions.touch(broker.id, broker.epoch, turn.now)
    turn.sessions.note_report(session, (request.unknown_tagged_fields or {}).get(LOG_ENDS_TAG))
    if request.want_shut_down and session.stop_requested_at is None:
        session.stop_requested_at = turn.now
    current, following = _next_state(turn, broker, session, request)
    partner = last_partner(turn, broker) if request.want_shut_down else None
    is_cluster_stopping = partner is not None and is_stopping(turn, partner)
    if is_cluster_stopping:
        following = BrokerState.SHUTDOWN_NOW
    elif partner is not None and should_wait_for_partner(turn, session):
        following = current
    if following is BrokerState.UNFENCED:
        turn.sessions.note_serving(broker.id, broker.incarnation_id)
    records: list[Record] = []
    if current is not following:
        if following is BrokerState.UNFENCED:
            records.append(_registration_change(broker, fenced=-1))
            records.extend(updates_with(turn, broker.id, request.offline_log_dirs))
        elif following is BrokerState.CONTROLLED_SHUTDOWN:
            if not broker.in_controlled_shutdown:
                records.append(_registration_change(broker, in_controlled_shutdown=1))
            records.extend(updates_without(turn, broker.id, at_most=turn.settings.max_changes_per_turn))
        elif is_cluster_stopping:
            leaving = [each for each in turn.image.cluster.brokers.values() if not each.fenced]
            records = joint_updates(turn, {each.id for each in leaving})
            records += [_registration_change(each, fenced=1) for each in leaving]
        elif not broker.fenced:
            records = fencing_records(turn, broker)
    if request.offline_log_dirs:
        records.extend(_directories_offline(turn, broker, request.offline_log_dirs))
    cordoned = request.cordoned_log_dirs if turn.image.features.has_cordoned_directories else None
    if cordoned is not None and set(cordoned) != set(broker.cordoned_directories or ()):
        records.append(_registration_change(broker, cordoned=cordoned))
    session.metadata_offset = request.current_metadata_offset
    if following is BrokerState.CONTROLLED_SHUTDOWN:
        if not session.is_shutting_down:
            session.controlled_shutdown_offset = turn.next_offset + len(records) - 1
    else:
        session.controlled_shutdown_offset = -1
    if following is BrokerState.SHUTDOWN_NOW:
        # This process is stopping, so its session must not block the next registration.
        turn.sessions.remove(broker.id)
    return Decision(
        records,
        BrokerHeartbeatResponse(
            error_code=ErrorCode.NONE,
            is_caught_up=request.current_metadata_offset >= broker.epoch,
            is_fenced=following in {BrokerState.FENCED, BrokerState.SHUTDOWN_NOW},
            should_shut_down=following is BrokerState.SHUTDOWN_NOW,
        ),
        atomic=False,
    )


def _next_state(
    turn: Turn, broker: BrokerRegistration, session: BrokerSession, request: BrokerHeartbeatRequest
) -> tuple[BrokerState, BrokerState]:
    """Return the broker's current state and its state after this heartbeat."""
    if broker.fenced:
        present = following = BrokerState.FENCED
        if request.want_shut_down:
            following = BrokerState.SHUTDOWN_NOW
        elif not request.want_fence and request.current_metadata_offset >= broker.epoch:
            following = BrokerState.UNFENCED
    elif session.is_shutting_down:
        present = following = BrokerState.CONTROLLED_SHUTDOWN
        lowest = turn.sessions.lowest_active_offset(turn.image.cluster)
        seen_by_all = lowest is None or session.controlled_shutdown_offset <= lowest
        if seen_by_all and not leads_anything(turn.image, broker.id):
            following = BrokerState.SHUTDOWN_NOW
    else:
        present = following = BrokerState.UNFENCED
        if request.want_fence:
            following = BrokerState.SHUTDOWN_NOW if request.want_shut_down else BrokerState.FENCED
        elif request.want_shut_down:
            leads = leads_anything(turn.image, broker.id)
            following = BrokerState.CONTROLLED_SHUTDOWN if leads else BrokerState.SHUTDOWN_NOW
    return present, following


def _registration_change(
    broker: BrokerRegistration,
    *,
    fenced: int = 0,
    in_controlled_shutdown: int = 0,
    directories: tuple[bytes, ...] = (),
    cordoned: list[bytes] | None = None,
) -> BrokerRegistrationChangeRecord:
    return BrokerRegistrationChangeRecord(
        broker_id=broker.id,
        broker_epoch=broker.epoch,
        fenced=fenced,
        in_controlled_shutdown=in_controlled_shutdown,
        log_dirs=list(directories),
        cordoned_log_dirs=cordoned,
    )


def _directories_offline(turn: Turn, broker: BrokerRegistration, offline: list[bytes]) -> list[Record]:
    """Return the records that remove failed log directories from a broker's registration (KIP-858).

    The replicas in those directories leave the ISR and lose leadership.
    """
    failed = set(offline).intersection(broker.directories)
    if not failed:
        return []
    affected = partitions_where(turn.image, lambda partition: partition.directory(broker.id) in failed)
    records = leader_and_isr_updates(turn, affected, gone=broker.id)
    online = tuple(directory for directory in broker.directories if directory not in failed)
    records.append(_registration_change(broker, directories=online))
    return records


# Fencing


def fencing_records(turn: Turn, broker: BrokerRegistration) -> list[Record]:
    """Return the records that move a broker's leaderships, fence it, and then remove it from the remaining ISRs.

    The number of ISR changes is limited; `reconcile_partitions` makes the rest. The order matters because brokers may
    receive a long sequence of records in parts: a leader would add the broker back to an ISR until it sees that the
    broker is fenced, whereas a fenced broker that is still in an ISR only lags.
    """
    led = partitions_where(turn.image, _led_by(broker.id))
    others = partitions_where(turn.image, lambda p: p.leader != broker.id and broker.id in p.isr)
    return [
        *leader_and_isr_updates(turn, led, gone=broker.id),
        _registration_change(broker, fenced=1),
        *leader_and_isr_updates(turn, others, gone=broker.id, at_most=turn.settings.max_changes_per_turn),
    ]


def _led_by(broker_id: int) -> Callable[[PartitionRegistration], bool]:
    return lambda partition: partition.leader == broker_id


def fence_silent_broker(turn: Turn, places: Places) -> Decision[bool]:
    """Fence the broker whose session expired first. The result is True if this function should run again.

    Only one broker is fenced per call, so that the next decision sees the effect of this one. If the broker leads many
    partitions, its leaderships are first moved over several calls; `scan` keeps the position between them.
    """
    for broker_id in turn.sessions.expired(turn.now):
        session = turn.sessions.get(broker_id)
        assert session is not None
        turn.sessions.remove(broker_id)
        broker = turn.image.cluster.brokers.get(broker_id)
        if broker is not None and broker.epoch == session.broker_epoch and not broker.fenced:
            led = places.take(turn.image, broker.epoch, _led_by(broker_id), turn.settings.max_changes_per_turn)
            if not places.is_more_left:
                return Decision(fencing_records(turn, broker), True, atomic=False)
            records = leader_and_isr_updates(turn, led, gone=broker_id)
            turn.sessions.give_up(broker_id, broker.epoch)
            return Decision(records, True, atomic=False)
    return Decision([], False)


# UnregisterBroker (64)


def unregister_broker(turn: Turn, request: UnregisterBrokerRequest) -> Decision[UnregisterBrokerResponse]:
    """Unregister a broker. It leaves every ISR and loses all leaderships, but remains a replica until reassigned."""
    broker = turn.image.cluster.brokers.get(request.broker_id)
    if broker is None:
        return Decision(
            [],
            UnregisterBrokerResponse(
                error_code=ErrorCode.BROKER_ID_NOT_REGISTERED,
                error_message=f"Broker ID {request.broker_id} is not currently registered",
            ),
        )
    others = {other.id: other for other in turn.image.cluster.brokers.values() if other.id != broker.id}
    image = turn.image._replace(cluster=turn.image.cluster._replace(brokers=others))
    # Elections must not wait for this broker.
    records = updates_without(turn._replace(image=image), broker.id, lost=True)
    records.append(UnregisterBrokerRecord(broker_id=broker.id, broker_epoch=broker.epoch))
    turn.sessions.remove(broker.id)
    return Decision(records, UnregisterBrokerResponse(error_code=ErrorCode.NONE, error_message=None), atomic=False)
