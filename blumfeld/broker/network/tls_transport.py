"""The TLS layer between a socket's transport and a `Connection`.

The layer acts as an asyncio protocol towards the socket and as an asyncio transport towards the `Connection`. The
`Connection` is created when the handshake completes. The event loop's own TLS is not used because its handshakes would
block the loop for up to 9 ms each.

Invariants:
- No application data is sent unencrypted.
- Only one thread uses the OpenSSL state at a time, because reading pauses while a handshake step runs.
- Apart from OpenSSL's own buffers, a connection holds at most the data of one read.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.env.net import parts_writer
from blumfeld.security.principal import ANONYMOUS
from blumfeld.security.tls.failures import HANDSHAKE_ABORTED

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.broker.network.tls_listener import TlsListener
    from blumfeld.protocol.primitives import Buffer

CHUNK_BYTES: Final = 64 << 10
"""The maximum number of received bytes that are passed to OpenSSL at once. OpenSSL's buffers never shrink."""
MAX_UNSENT_BYTES: Final = 256 << 10
"""The write buffer limit. Unlike on plain TCP, unsent TLS data is held in this process's memory."""
RECORD_BYTES: Final = 16 << 10
"""The maximum plaintext size of a TLS record."""
MAX_CONTROL_BYTES: Final = 16 << 10
"""The maximum size of unsent TLS control messages, equal to about 600 replies to key update requests."""
EMPTY: Final = memoryview(b"")


class TlsTransport(asyncio.BufferedProtocol, asyncio.Transport):
    """A TLS layer that encrypts and decrypts the data between an accepted socket and its `Connection`."""

    def __init__(self, encryption: TlsListener, make: Callable[[], Connection]) -> None:
        super().__init__()
        self._encryption = encryption
        self._make = make
        self._socket: asyncio.Transport
        self._connection: Connection | None = None
        self._tls: ssl.SSLObject | None = None
        self._read: Callable[[], bytes]  # returns the next record, or empty bytes after close_notify
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._decrypted = EMPTY  # plaintext not delivered yet
        self._is_paused = False
        self._is_closing = False
        self._has_ended = False
        self._has_sent_handshake = False  # the server's handshake data has been sent
        self.principal = ANONYMOUS
        self.last_activity = encryption.monotonic()

    # The protocol interface, called by the socket's transport.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast("asyncio.Transport", transport)  # uvloop's transports do not subclass asyncio's
        if not self._encryption.begin(self, self._socket):
            self.abort()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._encryption.receive_view

    def buffer_updated(self, nbytes: int) -> None:
        received = self._encryption.receive_view[:nbytes]
        if self._connection is None:
            self._continue_handshake(received)
            return
        if self._has_ended:
            return  # OpenSSL would buffer this data without ever reading it
        for at in range(0, nbytes, CHUNK_BYTES):
            self._incoming.write(received[at : at + CHUNK_BYTES])
            self._deliver()
        if self._outgoing.pending > MAX_CONTROL_BYTES:
            self.abort()

    def eof_received(self) -> bool:
        if self._connection is None:
            if self._has_sent_handshake and not self._is_closing:
                self._encryption.warn(self, HANDSHAKE_ABORTED)
            return False
        return self._connection.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_closing = True
        connection, self._connection = self._connection, None
        if connection is None:
            self._encryption.finish(self)
        else:
            connection.connection_lost(exc)

    def pause_writing(self) -> None:
        if self._connection is not None:
            self._connection.pause_writing()

    def resume_writing(self) -> None:
        if self._connection is not None:
            self._connection.resume_writing()

    # The handshake.

    def _continue_handshake(self, received: memoryview) -> None:
        """Feed handshake data to OpenSSL and continue in a thread, because signing can take milliseconds."""
        if self._is_closing:
            return
        if self._tls is None and not self._encryption.is_tls(self, received):
            self.abort()
            return
        self._incoming.write(received)
        self._socket.pause_reading()
        self._encryption.run_handshake_step(self._step, self._on_step_done)

    def _step(self) -> bool:
        """Advance the TLS handshake in the worker thread and return whether it is complete. May raise SSLError."""
        if self._tls is None:
            self._tls = self._encryption.credentials.context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def _on_step_done(self, done: asyncio.Future[bool]) -> None:
        error = done.exception()
        if error is not None:
            self._encryption.log_handshake_failure(self, error)
        if self._is_closing:
            return
        self._flush()
        if error is not None:
            self._close_socket()
            return
        self._socket.resume_reading()
        is_secured = done.result()
        if is_secured:
            self._serve()

    def _serve(self) -> None:
        """Determine the client's principal and create the `Connection`. This runs after the TLS handshake completes."""
        assert self._tls is not None
        # Call the underlying C object directly to avoid a Python call for each record.
        self._read = partial(getattr(self._tls, "_sslobj", self._tls).read, RECORD_BYTES)
        principal = self._encryption.principal_of(self, self._tls)
        if principal is None:
            self.close()
            return
        self.principal = principal
        self._encryption.finish(self)
        self._connection = connection = self._make()
        connection.connection_made(self)
        self._deliver()

    # Receiving.

    def _deliver(self) -> None:
        """Decrypt received data and pass it to the connection until the connection pauses reading."""
        while (connection := self._connection) and not (self._is_paused or self._is_closing):
            if not self._decrypted:
                if not self._incoming.pending:
                    return
                try:
                    self._decrypt()
                except ssl.SSLError:
                    self.abort()
                    return
            if self._decrypted:
                connection.buffer_updated(self._fill(connection.get_buffer(-1)))
            if self._has_ended and not self._decrypted:
                if not connection.eof_received():
                    self.close()
                return

    def _decrypt(self) -> None:
        """Decrypt all complete TLS records that have been received, and store the plaintext for delivery."""
        records: list[bytes] = []
        try:
            records.append(self._read())
            if self._incoming.pending:  # an unsuccessful read costs as much as a record
                records.extend(iter(self._read, b""))
                self._has_ended = True
            else:
                self._has_ended = not records[0]
        except ssl.SSLWantReadError:  # the last record is incomplete
            pass
        self._decrypted = memoryview(b"".join(records))

    def _fill(self, buffer: memoryview) -> int:
        """Move decrypted data into `buffer`, and return the number of bytes moved. No reference to `buffer` is kept."""
        decrypted, size = self._decrypted, len(buffer)
        if len(decrypted) > size:
            buffer[:] = decrypted[:size]
            self._decrypted = decrypted[size:]
            return size
        buffer[: len(decrypted)] = decrypted
        self._decrypted = EMPTY
        return len(decrypted)

    # The transport interface, called by the connection.

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "sslcontext":
            return None if self._tls is None else self._tls.context
        if name == "principal":
            return self.principal
        return self._socket.get_extra_info(name, default)

    def write(self, data: Buffer) -> None:
        if self._is_closing or self._tls is None:
            return
        encrypt, outgoing = self._tls.write, self._outgoing
        if len(data) <= RECORD_BYTES:
            encrypt(data)
            self._socket.write(outgoing.read())
            return
        view, records = memoryview(data), []
        for at in range(0, len(view), RECORD_BYTES):
            encrypt(view[at : at + RECORD_BYTES])
            records.append(outgoing.read())
        write_parts = parts_writer(self._socket)
        write_parts(records)

    def writelines(self, list_of_data: Iterable[Buffer]) -> None:
        self.write(b"".join(list_of_data))

    def pause_reading(self) -> None:
        self._is_paused = True
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        self._socket.resume_reading()
        if self._decrypted or self._incoming.pending:
            asyncio.get_running_loop().call_soon(self._deliver)

    def is_reading(self) -> bool:
        return not self._is_paused

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._socket.set_write_buffer_limits(MAX_UNSENT_BYTES if high is None else min(high, MAX_UNSENT_BYTES), low)

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size()

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        """Send close_notify and close the socket after all data is written."""
        if self._is_closing:
            return
        if self._tls is not None:
            with suppress(ssl.SSLError):  # do not wait for the client's close_notify
                self._tls.unwrap()
            self._flush()
        self._close_socket()

    def abort(self) -> None:
        self._is_closing = True
        self._socket.abort()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._has_sent_handshake = True
            self._socket.write(self._outgoing.read())

    def _close_socket(self) -> None:
        self._is_closing = True
        self._socket.close()
