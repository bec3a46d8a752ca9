"""The interface between coordinator state machines and the runtime.

A state machine holds the state of one partition of an internal topic and does no I/O. It receives a request, a `Ticket`
(the handle used to respond) and the wall-clock time, and returns a `Decision` (like Kafka's CoordinatorResult).

The runtime executes a decision in these steps, and stops if the append fails:

1. Append the records.
2. Call `machine.replay` for each record.
3. Call `then`.
4. Once the records are committed, call `committed` and send the responses.

Invariants:
- Persisted state changes only in `replay`, which runs both for new writes and during loading. Other state, such as
  pending requests and timers, may change immediately.
- If a decision has records, its responses wait until they are committed. Otherwise the responses are sent immediately,
  unless `await_commit` is set.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from blumfeld.protocol.messages.coordinator_log import RecordTypes


class Ticket:
    """An opaque handle for a request, which a state machine keeps until it can respond."""

    __slots__ = ()


class Completion:
    """A response together with the handle of the request that it answers."""

    __slots__ = ("response", "ticket")

    def __init__(self, ticket: Ticket, response: object) -> None:
        self.ticket = ticket
        self.response = response


class LogRecord:
    """A record of an internal topic, in both decoded and encoded form.

    Keeping both forms lets a new record be written and replayed without decoding it.
    """

    __slots__ = ("key", "key_bytes", "value", "value_bytes")

    def __init__(self, key: Any, value: Any, key_bytes: bytes, value_bytes: bytes | None) -> None:
        self.key = key
        self.value = value
        """The decoded value, or None for a tombstone."""
        self.key_bytes = key_bytes
        self.value_bytes = value_bytes


def decode_record(types: RecordTypes, key: bytes, value: bytes | None) -> LogRecord | None:
    """Decode a record, or return None if its type is unknown. Raise ProtocolError if it is malformed."""
    decoded_key = types.decode_key(key)
    if decoded_key is None:
        return None
    decoded_value = None if value is None else types.decode_value(decoded_key, value)
    return LogRecord(decoded_key, decoded_value, key, value)


class Decision:
    """The result of handling a request or timer: the records to write and the responses to send."""

    __slots__ = ("atomic", "await_commit", "committed", "records", "responses", "then")

    def __init__(
        self,
        records: Sequence[LogRecord] = (),
        responses: Iterable[Completion] = (),
        await_commit: bool = False,
        atomic: bool = True,
        then: Callable[[], Decision] | None = None,
        committed: Callable[[], None] | None = None,
    ) -> None:
        self.records = records
        self.responses = responses
        """The responses to send.

        Responses to all members of a group are given as an iterator, which is consumed in time slices.
        """
        self.await_commit = await_commit
        """Whether the responses must wait until all earlier writes are committed.

        This is set for responses that reveal persisted state.
        """
        self.atomic = atomic
        """Whether the records must be written as one batch. If false, they are split into batches as needed."""
        self.then = then
        """A callback that runs after the records are replayed. It returns a `Decision` that must have no records."""
        self.committed = committed
        """A callback that runs once all earlier writes are committed.

        It has no timeout. It is dropped if leadership is lost.
        """


NOTHING: Final = Decision()


class Timers(Protocol):
    """The timers of a state machine. When a timer expires, `machine.expire(key, now_ms)` is called once."""

    def schedule(self, key: tuple[str, ...], delay_ms: int) -> None:
        """Start or restart the timer for `key`."""
        ...

    def cancel(self, key: tuple[str, ...]) -> None:
        """Cancel the timer for `key`, if there is one."""
        ...


class StateMachine(Protocol):
    """The state machine of one partition of an internal topic."""

    def decode(self, key: bytes, value: bytes | None) -> LogRecord | None:
        """Decode a record, or return None if its type is unknown. Raise ProtocolError if it is malformed."""
        ...

    def replay(self, record: LogRecord, offset: int, producer_id: int = -1) -> None:
        """Apply a record. `producer_id` is -1 unless the record is transactional."""
        ...

    def replay_end_transaction(self, producer_id: int, *, committed: bool) -> None:
        """Apply or discard the pending records of a producer whose transaction has ended."""
        ...

    def on_loaded(self, now_ms: int) -> Decision:
        """Start the timers after the whole log has been replayed."""
        ...

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer."""
        ...
