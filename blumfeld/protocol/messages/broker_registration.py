"""BrokerRegistration (key 62): register a broker with the controller (KIP-631)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, Int64, String, UInt16, Uuid


class BrokerRegistrationRequest(Request["BrokerRegistrationResponse"], versions="0-4", flexible="0+"):
    """A broker's incarnation id, listeners, supported features and log directories.

    Version 1 adds the ZooKeeper migration flag (KIP-866). Version 2 adds directory ids (KIP-858). Version 3 adds the
    broker's previous epoch, which shows whether it shut down cleanly (KIP-966). Version 4 supports features whose
    minimum level is 0 (KAFKA-17011).
    """

    broker_id: Int32
    cluster_id: String
    incarnation_id: Uuid
    listeners: Array[Listener]
    features: Array[Feature]
    rack: String | None
    is_migrating_zk_broker: Bool = field(versions="1+", default=False)
    log_dirs: Array[Uuid] = field(versions="2+", default=[], ignorable=True)
    previous_broker_epoch: Int64 = field(versions="3+", default=-1, ignorable=True)

    class Listener(Struct):
        name: String
        host: String
        port: UInt16
        security_protocol: Int16

    class Feature(Struct):
        name: String
        min_supported_version: Int16
        max_supported_version: Int16


class BrokerRegistrationResponse(Response, versions="0-4", flexible="0+"):
    """The broker epoch that the controller assigned to the registration."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    broker_epoch: Int64 = -1
