"""Kafka's error codes, and the exception for protocol violations.

Each error code has a message and a flag for whether it is retriable. A rejected request returns an `ErrorCode` as data.
`ProtocolError` means that the peer sent data that cannot be parsed, and its connection is closed.
"""

from __future__ import annotations

from enum import IntEnum


class ProtocolError(Exception):
    """Data from a peer or from a log violates the Kafka protocol."""


class ErrorCode(IntEnum):
    """The error codes of Apache Kafka up to 4.4, with Kafka's names. Each member is also an `int`."""

    text: str
    """A description of the error for users."""
    retriable: bool
    """Whether the same request may succeed on a retry.

    The retry may need another broker or a metadata refresh.
    """

    def __new__(cls, code: int, text: str = "", retriable: bool = False) -> ErrorCode:
        member = int.__new__(cls, code)
        member._value_ = code
        member.text = text
        member.retriable = retriable
        return member

    UNKNOWN_SERVER_ERROR = -1, "The broker encountered an unexpected error."
    NONE = 0, ""
    OFFSET_OUT_OF_RANGE = 1, "The offset is outside the range of the log."
    CORRUPT_MESSAGE = (
        2,
        "The records are corrupt: they have an invalid checksum, size or format, or lack a required key.",
        True,
    )
    UNKNOWN_TOPIC_OR_PARTITION = 3, "This broker has no such topic or partition.", True
    INVALID_FETCH_SIZE = 4, "The fetch size is not valid."
    LEADER_NOT_AVAILABLE = 5, "The partition has no leader. It gets one when an in-sync replica is running.", True
    NOT_LEADER_OR_FOLLOWER = 6, "This broker is not the partition's leader or does not host the partition.", True
    REQUEST_TIMED_OUT = 7, "The request timed out.", True
    BROKER_NOT_AVAILABLE = 8, "The broker is not available."
    REPLICA_NOT_AVAILABLE = 9, "The replica is not available on this broker.", True
    MESSAGE_TOO_LARGE = 10, "The record batch is larger than this topic allows."
    STALE_CONTROLLER_EPOCH = 11, "The controller epoch is stale, because another controller has become active."
    OFFSET_METADATA_TOO_LARGE = 12, "The metadata committed with an offset is too large."
    NETWORK_EXCEPTION = 13, "The connection was lost before the response arrived.", True
    COORDINATOR_LOAD_IN_PROGRESS = 14, "The coordinator is still loading its state.", True
    COORDINATOR_NOT_AVAILABLE = 15, "The coordinator is not available.", True
    NOT_COORDINATOR = 16, "This broker does not coordinate that group or transaction.", True
    INVALID_TOPIC_EXCEPTION = 17, "The topic's name is not valid, or the operation is not allowed on it."
    RECORD_LIST_TOO_LARGE = 18, "The record batch is larger than a log segment."
    NOT_ENOUGH_REPLICAS = 19, "Too few replicas are in sync; nothing was written.", True
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20, "The records were written to fewer than min.insync.replicas replicas.", True
    INVALID_REQUIRED_ACKS = 21, "acks must be -1, 0 or 1."
    ILLEGAL_GENERATION = 22, "The generation id is not the group's current generation."
    INCONSISTENT_GROUP_PROTOCOL = 23, "The member supports none of the group's protocols, or it specified no protocol."
    INVALID_GROUP_ID = 24, "The group id is not valid."
    UNKNOWN_MEMBER_ID = 25, "The group has no such member."
    INVALID_SESSION_TIMEOUT = (
        26,
        "The session timeout is not between group.min.session.timeout.ms and group.max.session.timeout.ms.",
    )
    REBALANCE_IN_PROGRESS = 27, "The group is rebalancing; the member must join again."
    INVALID_COMMIT_OFFSET_SIZE = 28, "The offset commit is too large."
    TOPIC_AUTHORIZATION_FAILED = 29, "Not authorized for this topic."
    GROUP_AUTHORIZATION_FAILED = 30, "Not authorized for this group."
    CLUSTER_AUTHORIZATION_FAILED = 31, "Not authorized for this cluster."
    INVALID_TIMESTAMP = 32, "A record's timestamp is outside the range that the topic allows."
    UNSUPPORTED_SASL_MECHANISM = 33, "The broker does not offer that SASL mechanism."
    ILLEGAL_SASL_STATE = 34, "The request is not valid in the current SASL state."
    UNSUPPORTED_VERSION = 35, "The broker does not support this version of the API."
    TOPIC_ALREADY_EXISTS = 36, "A topic with this name already exists."
    INVALID_PARTITIONS = 37, "The number of partitions is not valid."
    INVALID_REPLICATION_FACTOR = 38, "The replication factor is below 1 or above the number of brokers."
    INVALID_REPLICA_ASSIGNMENT = 39, "The assignment of replicas is not valid."
    INVALID_CONFIG = 40, "A configuration value is not valid."
    NOT_CONTROLLER = 41, "This node is not the active controller.", True
    INVALID_REQUEST = 42, "The request is malformed or inconsistent."
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43, "The log's record format is too old for this request."
    POLICY_VIOLATION = 44, "The request does not satisfy the broker's policy."
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45, "The batch does not have the producer's next expected sequence number."
    DUPLICATE_SEQUENCE_NUMBER = 46, "The producer has already written a batch with this sequence number."
    INVALID_PRODUCER_EPOCH = 47, "The producer epoch is older than the current epoch of this producer id."
    INVALID_TXN_STATE = 48, "The transaction's state does not allow this operation."
    INVALID_PRODUCER_ID_MAPPING = 49, "The producer id is not currently assigned to this transactional id."
    INVALID_TRANSACTION_TIMEOUT = (
        50,
        "The transaction timeout is not positive or exceeds transaction.max.timeout.ms.",
    )
    CONCURRENT_TRANSACTIONS = 51, "Another operation on this transaction is still running.", True
    TRANSACTION_COORDINATOR_FENCED = 52, "The transaction markers come from a coordinator that was replaced."
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53, "Not authorized for this transactional id."
    SECURITY_DISABLED = 54, "The broker has no security features enabled."
    OPERATION_NOT_ATTEMPTED = 55, "The operation was not attempted, because another part of the request failed."
    KAFKA_STORAGE_ERROR = 56, "A disk error occurred while the broker accessed the log.", True
    LOG_DIR_NOT_FOUND = 57, "The broker has no such log directory."
    SASL_AUTHENTICATION_FAILED = 58, "Authentication failed."
    UNKNOWN_PRODUCER_ID = (
        59,
        "The broker has no state for this producer id; the producer's records may have been deleted.",
    )
    REASSIGNMENT_IN_PROGRESS = 60, "The partition is being reassigned."
    DELEGATION_TOKEN_AUTH_DISABLED = 61, "Delegation tokens are not enabled."
    DELEGATION_TOKEN_NOT_FOUND = 62, "There is no such delegation token."
    DELEGATION_TOKEN_OWNER_MISMATCH = 63, "The principal is not the owner or a renewer of the delegation token."
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64, "Delegation token requests are not allowed on this connection."
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65, "Not authorized for this delegation token."
    DELEGATION_TOKEN_EXPIRED = 66, "The delegation token has expired."
    INVALID_PRINCIPAL_TYPE = 67, "The principal's type is not supported."
    NON_EMPTY_GROUP = 68, "The group still has members."
    GROUP_ID_NOT_FOUND = 69, "There is no such group."
    FETCH_SESSION_ID_NOT_FOUND = 70, "There is no such fetch session.", True
    INVALID_FETCH_SESSION_EPOCH = 71, "The request's fetch session epoch is not the expected epoch.", True
    LISTENER_NOT_FOUND = 72, "The leader has no listener that matches the listener used for this request.", True
    TOPIC_DELETION_DISABLED = 73, "Deleting topics is disabled."
    FENCED_LEADER_EPOCH = 74, "The request's leader epoch is older than the broker's.", True
    UNKNOWN_LEADER_EPOCH = 75, "The request's leader epoch is newer than the broker's.", True
    UNSUPPORTED_COMPRESSION_TYPE = 76, "The client's API version does not support the compression codec of the records."
    STALE_BROKER_EPOCH = 77, "The broker epoch is stale, because the broker has registered again."
    OFFSET_NOT_AVAILABLE = 78, "The new leader does not know its high watermark yet.", True
    MEMBER_ID_REQUIRED = 79, "The member must join again with the member id from this response."
    PREFERRED_LEADER_NOT_AVAILABLE = 80, "The preferred leader is not available.", True
    GROUP_MAX_SIZE_REACHED = 81, "The group has reached its maximum size."
    FENCED_INSTANCE_ID = 82, "Another member has registered with the same group.instance.id."
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83, "No eligible leader is available for the partition.", True
    ELECTION_NOT_NEEDED = 84, "The partition does not need a leader election.", True
    NO_REASSIGNMENT_IN_PROGRESS = 85, "The partition is not being reassigned."
    GROUP_SUBSCRIBED_TO_TOPIC = 86, "Offsets cannot be deleted while the group is subscribed to the topic."
    INVALID_RECORD = 87, "A record failed the broker's validation."
    UNSTABLE_OFFSET_COMMIT = 88, "An open transaction has pending offset commits; retry after it ends.", True
    THROTTLING_QUOTA_EXCEEDED = 89, "The quota is exceeded; wait before trying again.", True
    PRODUCER_FENCED = 90, "A newer producer uses the same transactional id."
    RESOURCE_NOT_FOUND = 91, "The request names a resource that does not exist."
    DUPLICATE_RESOURCE = 92, "The request names a resource twice."
    UNACCEPTABLE_CREDENTIAL = 93, "The SCRAM credential is not valid; check its user name and iteration count."
    INCONSISTENT_VOTER_SET = 94, "The request's sender or receiver is not a voter in the metadata quorum."
    INVALID_UPDATE_VERSION = 95, "The feature level or partition epoch in the update is not valid."
    FEATURE_UPDATE_FAILED = 96, "The features could not be updated."
    PRINCIPAL_DESERIALIZATION_FAILURE = 97, "The principal in a forwarded request cannot be read."
    SNAPSHOT_NOT_FOUND = 98, "There is no such snapshot."
    POSITION_OUT_OF_RANGE = 99, "The position is outside the snapshot."
    UNKNOWN_TOPIC_ID = 100, "This broker has no topic with that id.", True
    DUPLICATE_BROKER_REGISTRATION = 101, "Another live broker is already registered with this id."
    BROKER_ID_NOT_REGISTERED = 102, "No broker is registered with that id."
    INCONSISTENT_TOPIC_ID = 103, "The topic id in the request does not match the topic id of the log.", True
    INCONSISTENT_CLUSTER_ID = 104, "The cluster id in the request does not match the id of this cluster."
    TRANSACTIONAL_ID_NOT_FOUND = 105, "There is no such transactional id."
    FETCH_SESSION_TOPIC_ID_ERROR = 106, "The fetch session mixes topic ids and topic names.", True
    INELIGIBLE_REPLICA = 107, "The proposed ISR contains a replica that is not eligible."
    NEW_LEADER_ELECTED = 108, "The partition update succeeded, but it changed the partition's leader."
    OFFSET_MOVED_TO_TIERED_STORAGE = 109, "The offset has moved to tiered storage."
    FENCED_MEMBER_EPOCH = 110, "The member's epoch is fenced; the member must revoke its partitions and rejoin."
    UNRELEASED_INSTANCE_ID = 111, "Another member of the group still uses this group.instance.id."
    UNSUPPORTED_ASSIGNOR = 112, "The group does not support that assignor."
    STALE_MEMBER_EPOCH = 113, "The member's epoch is stale; the member must get the current epoch with a heartbeat."
    MISMATCHED_ENDPOINT_TYPE = 114, "The request was sent to the wrong type of endpoint."
    UNSUPPORTED_ENDPOINT_TYPE = 115, "The endpoint type is not supported."
    UNKNOWN_CONTROLLER_ID = 116, "No controller is registered with that id."
    UNKNOWN_SUBSCRIPTION_ID = 117, "The telemetry subscription is unknown or outdated."
    TELEMETRY_TOO_LARGE = 118, "The telemetry data exceeds the broker's size limit."
    INVALID_REGISTRATION = 119, "The controller does not accept the broker's registration."
    TRANSACTION_ABORTABLE = (
        120,
        ("The transaction failed and must be aborted; the transactional id can still be used afterwards."),
    )
    INVALID_RECORD_STATE = 121, "The record's delivery state does not allow this acknowledgement."
    SHARE_SESSION_NOT_FOUND = 122, "There is no such share session.", True
    INVALID_SHARE_SESSION_EPOCH = 123, "The request's share session epoch is not the expected epoch.", True
    FENCED_STATE_EPOCH = 124, "The request's state epoch is older than the share partition's state epoch."
    INVALID_VOTER_KEY = 125, "The voter id or directory id in the request does not match the receiving node."
    DUPLICATE_VOTER = 126, "The node is already a voter."
    VOTER_NOT_FOUND = 127, "There is no such voter."
    INVALID_REGULAR_EXPRESSION = 128, "The regular expression is not valid."
    REBOOTSTRAP_REQUIRED = 129, "The client's metadata is stale; the client must reconnect to its bootstrap servers."
    STREAMS_INVALID_TOPOLOGY = 130, "The streams topology is not valid."
    STREAMS_INVALID_TOPOLOGY_EPOCH = 131, "The streams topology's epoch is not valid."
    STREAMS_TOPOLOGY_FENCED = 132, "The streams topology's epoch is outdated."
    SHARE_SESSION_LIMIT_REACHED = 133, "The broker has reached its limit of share sessions.", True
    GROUP_DELETION_FAILED = 134, "The group could not be deleted."
    STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED = 135, "The broker could not store the topology description."
    CONTROLLER_ID_NOT_REGISTERED = 136, "No controller with that id is registered, so it cannot be unregistered."
