"""What opening and keeping logs can fail with.

Owns the exceptions that leave `storage/`; refusals of appends and reads are error codes in their results instead, and a
device's errors stay `OSError`. `WouldWait` never leaves it.
"""

from __future__ import annotations


class StorageError(Exception):
    """A directory or a log cannot be used; the text says which, why, and what to do."""


class CorruptLog(StorageError):
    """Data that had been flushed are damaged or gone: the log cannot be served.

    `intact_offset` is the base offset of a segment. The segments before it need no recovery if the loss is accepted.
    """

    def __init__(self, message: str, *, intact_offset: int = 0) -> None:
        super().__init__(message)
        self.intact_offset = intact_offset


class IncompleteLog(CorruptLog):
    """The partition directory or its last segments were removed. The files that remain show no damage."""


class WouldWait(Exception):
    """The event loop cannot have it at once: it is not in memory, or too much. A thread can."""


class SliceLost(Exception):
    """Records that were to be sent from their file are no longer there as they were."""
