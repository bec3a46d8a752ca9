"""Defines the input and output types of the controller's request handlers, which are called deciders.

A decider is a plain function `(state, request) -> Decision`. It does not append records, wait, read a clock or modify
metadata. Metadata changes only when the returned records are replayed, by the same code on every node.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
    from blumfeld.cluster.controller.mutation_quotas import MutationQuota
    from blumfeld.cluster.controller.settings import ControllerSettings
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.schema import Record

MAX_RECORDS_PER_OPERATION: Final = 10_000
"""Apache Kafka's limit on the number of metadata records that one client request may write.

It also limits the number of partitions in one CreateTopics request.
"""

_Response = TypeVar("_Response")


class ApiError(NamedTuple):
    """An error code with an optional message. If the message is None, the client shows the code's default text."""

    code: ErrorCode
    message: str | None = None

    @property
    def is_failure(self) -> bool:
        return self.code != ErrorCode.NONE

    @classmethod
    def of(cls, code: ErrorCode) -> ApiError:
        """Return an `ApiError` with the default message for `code`."""
        return cls(code, code.text)


NO_ERROR: Final = ApiError(ErrorCode.NONE)


class Decision(NamedTuple, Generic[_Response]):
    """The records to append and the response to send once they are committed (Kafka's `ControllerResult`).

    If `atomic` is true, the records are appended as one batch. Otherwise they may be split into several batches, and
    must be ordered so that every prefix leaves the metadata consistent.
    """

    records: list[Record]
    response: _Response
    atomic: bool = True
    upgrades_quorum: bool = False
    """Whether this decision also upgrades kraft.version.

    If the decision has no metadata records, the upgrade is only validated and not applied.
    """


class ControllerState(NamedTuple):
    """The controller state that a request handler reads to process one request.

    Args:
        image: The metadata, including records that are appended but not yet committed.
        sessions: The brokers' heartbeat sessions. They are kept only in memory, and handlers may update them.
        settings: The controller's configuration.
        entropy: The source of randomness for IDs and replica placement.
        context: The API version and client identity of the request.
        now: Monotonic time in seconds.
        next_offset: The offset that the first record returned by the handler will get. Broker epochs are derived from
            this offset.
        time_ms: Wall-clock time, for timestamps in records and responses.
        mutation_quota: The client's quota for creating and deleting partitions, or None if it has none.
    """

    image: MetadataImage
    sessions: BrokerSessions
    settings: ControllerSettings
    entropy: Entropy
    context: ControllerContext
    now: float
    next_offset: int
    time_ms: int = 0
    mutation_quota: MutationQuota | None = None

    def record_mutations(self, partitions: int) -> ApiError | None:
        """Charge created or deleted partitions to the client's mutation quota. Return an error if it is exceeded."""
        return None if self.mutation_quota is None else self.mutation_quota.record(partitions)
