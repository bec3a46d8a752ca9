"""Broker and controller registrations in the metadata image, and the delta that changes them.

Sessions and heartbeats are not part of the image: only the active controller tracks them, in memory.

Invariant: a broker's epoch is the offset of its RegisterBrokerRecord, so it never decreases.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple, TypeVar

from blumfeld.cluster.metadata.directories import LOST_DIRECTORY, MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY
from blumfeld.protocol.messages.metadata_log import (
    BrokerRegistrationChangeRecord,
    RegisterBrokerRecord,
    RegisterControllerRecord,
)
from blumfeld.protocol.schema import Record

_Node = TypeVar("_Node")


class Endpoint(NamedTuple):
    """A node's endpoint. `security_protocol` is 0 (PLAINTEXT), 1 (SSL), 2 (SASL_PLAINTEXT) or 3 (SASL_SSL)."""

    name: str
    host: str
    port: int
    security_protocol: int = 0


class VersionRange(NamedTuple):
    """The inclusive range of feature levels that a node supports."""

    low: int
    high: int

    def __contains__(self, level: object) -> bool:
        return isinstance(level, int) and self.low <= level <= self.high


class BrokerRegistration(NamedTuple):
    """The registration of one broker, with its endpoints by listener name and its supported features by name."""

    id: int
    epoch: int
    incarnation_id: bytes
    listeners: Mapping[str, Endpoint]
    features: Mapping[str, VersionRange]
    rack: str | None = None
    fenced: bool = True
    in_controlled_shutdown: bool = False
    directories: tuple[bytes, ...] = ()
    cordoned_directories: tuple[bytes, ...] | None = None
    """The log directories that accept no new replicas (KIP-1066).

    This is None until the broker has reported them.
    """

    @property
    def active(self) -> bool:
        """Whether the broker may lead partitions and join an ISR.

        A broker that is fenced or shutting down is inactive.
        """
        return not self.fenced and not self.in_controlled_shutdown

    @property
    def accepts_replicas(self) -> bool:
        """Whether new replicas may be placed on the broker.

        That is the case unless the broker has reported log directories and all of them are cordoned.
        """
        return not self.directories or not set(self.directories) <= set(self.cordoned_directories or ())

    def has_online_directory(self, directory: bytes) -> bool:
        """Return whether the given log directory is online on this broker (KIP-858).

        The placeholder ids for unassigned and migrating replicas count as online.
        """
        if directory in self.directories or directory in (UNASSIGNED_DIRECTORY, MIGRATING_DIRECTORY):
            return True
        return not self.directories and directory != LOST_DIRECTORY

    @classmethod
    def from_record(cls, record: RegisterBrokerRecord) -> BrokerRegistration:
        return cls(
            record.broker_id,
            record.broker_epoch,
            record.incarnation_id,
            {e.name: Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points},
            {f.name: VersionRange(f.min_supported_version, f.max_supported_version) for f in record.features},
            record.rack,
            record.fenced,
            record.in_controlled_shutdown,
            tuple(record.log_dirs),
            None if record.cordoned_log_dirs is None else tuple(record.cordoned_log_dirs),
        )

    def to_record(self) -> RegisterBrokerRecord:
        return RegisterBrokerRecord(
            broker_id=self.id,
            broker_epoch=self.epoch,
            incarnation_id=self.incarnation_id,
            end_points=[
                RegisterBrokerRecord.Endpoint(
                    name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
                )
                for e in self.listeners.values()
            ],
            features=[
                RegisterBrokerRecord.Feature(name=name, min_supported_version=r.low, max_supported_version=r.high)
                for name, r in self.features.items()
            ],
            rack=self.rack,
            fenced=self.fenced,
            in_controlled_shutdown=self.in_controlled_shutdown,
            log_dirs=list(self.directories),
            cordoned_log_dirs=None if self.cordoned_directories is None else list(self.cordoned_directories),
        )


class ControllerRegistration(NamedTuple):
    """The registration of one controller (KIP-919)."""

    id: int
    incarnation_id: bytes
    listeners: Mapping[str, Endpoint]
    features: Mapping[str, VersionRange]
    zk_migration_ready: bool = False

    @classmethod
    def from_record(cls, record: RegisterControllerRecord) -> ControllerRegistration:
        return cls(
            record.controller_id,
            record.incarnation_id,
            {e.name: Endpoint(e.name, e.host, e.port, e.security_protocol) for e in record.end_points},
            {f.name: VersionRange(f.min_supported_version, f.max_supported_version) for f in record.features},
            record.zk_migration_ready,
        )

    def to_record(self) -> RegisterControllerRecord:
        return RegisterControllerRecord(
            controller_id=self.id,
            incarnation_id=self.incarnation_id,
            zk_migration_ready=self.zk_migration_ready,
            end_points=[
                RegisterControllerRecord.Endpoint(
                    name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
                )
                for e in self.listeners.values()
            ],
            features=[
                RegisterControllerRecord.Feature(name=name, min_supported_version=r.low, max_supported_version=r.high)
                for name, r in self.features.items()
            ],
        )


class ClusterImage(NamedTuple):
    """All registered brokers and controllers, by node id."""

    brokers: Mapping[int, BrokerRegistration] = {}
    controllers: Mapping[int, ControllerRegistration] = {}

    def broker(self, broker_id: int) -> BrokerRegistration | None:
        return self.brokers.get(broker_id)

    def is_active(self, broker_id: int) -> bool:
        """Return whether the broker is registered, unfenced and not shutting down."""
        broker = self.brokers.get(broker_id)
        return broker is not None and broker.active

    def is_alive(self, broker_id: int) -> bool:
        """Return whether the broker is registered and unfenced, and therefore visible to clients."""
        broker = self.brokers.get(broker_id)
        return broker is not None and not broker.fenced

    def to_records(self) -> Iterator[Record]:
        for broker in self.brokers.values():
            yield broker.to_record()
        for controller in self.controllers.values():
            yield controller.to_record()


class ClusterDelta:
    """The changes to broker and controller registrations, relative to a metadata image.

    `changed_brokers` maps a broker id to its new registration, or to None if the broker was unregistered.
    """

    __slots__ = ("changed_brokers", "changed_controllers", "image")

    def __init__(self, image: ClusterImage) -> None:
        self.image = image
        self.changed_brokers: dict[int, BrokerRegistration | None] = {}
        self.changed_controllers: dict[int, ControllerRegistration | None] = {}

    def broker(self, broker_id: int) -> BrokerRegistration | None:
        if broker_id in self.changed_brokers:
            return self.changed_brokers[broker_id]
        return self.image.brokers.get(broker_id)

    def replay_register_broker(self, record: RegisterBrokerRecord) -> None:
        self.changed_brokers[record.broker_id] = BrokerRegistration.from_record(record)

    def replay_unregister_broker(self, broker_id: int, broker_epoch: int) -> None:
        self._require_broker(broker_id, broker_epoch)
        self.changed_brokers[broker_id] = None

    def replay_fencing(self, broker_id: int, broker_epoch: int, fenced: bool) -> None:
        """Replay a FenceBrokerRecord or UnfenceBrokerRecord, which occur only in old metadata logs."""
        self.changed_brokers[broker_id] = self._require_broker(broker_id, broker_epoch)._replace(fenced=fenced)

    def replay_registration_change(self, record: BrokerRegistrationChangeRecord) -> None:
        broker = self._require_broker(record.broker_id, record.broker_epoch)
        assert record.fenced in (-1, 0, 1), f"a broker change record has fenced={record.fenced}; expected -1, 0 or 1"
        if record.fenced:
            broker = broker._replace(fenced=record.fenced == 1)
        if record.in_controlled_shutdown:
            broker = broker._replace(in_controlled_shutdown=True)
        if record.log_dirs:
            broker = broker._replace(directories=tuple(record.log_dirs))
        if record.cordoned_log_dirs is not None:
            broker = broker._replace(cordoned_directories=tuple(record.cordoned_log_dirs))
        self.changed_brokers[broker.id] = broker

    def replay_register_controller(self, record: RegisterControllerRecord) -> None:
        self.changed_controllers[record.controller_id] = ControllerRegistration.from_record(record)

    def replay_unregister_controller(self, controller_id: int) -> None:
        self.changed_controllers[controller_id] = None

    def _require_broker(self, broker_id: int, broker_epoch: int) -> BrokerRegistration:
        broker = self.broker(broker_id)
        assert broker is not None, f"a record changes broker {broker_id}, which is not registered"
        assert broker.epoch == broker_epoch, (
            f"a record has epoch {broker_epoch} for broker {broker_id}, which is registered with epoch {broker.epoch}"
        )
        return broker

    def apply(self) -> ClusterImage:
        return ClusterImage(
            _merged(self.image.brokers, self.changed_brokers),
            _merged(self.image.controllers, self.changed_controllers),
        )


def _merged(base: Mapping[int, _Node], changes: Mapping[int, _Node | None]) -> Mapping[int, _Node]:
    if not changes:
        return base
    merged = dict(base)
    for key, value in changes.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = value
    return merged
