"""Sequence numbers wrap from 2**31 - 1 to 0, also in the fast append path for known producers."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.producer_state.state_manager import MAX_SEQUENCE
from tests.storage.builders import LogHarness, batch


def sent(sequence: int, count: int) -> bytearray:
    return batch(count=count, producer_id=1, producer_epoch=0, base_sequence=sequence)


@pytest.mark.parametrize("restart", [None, LogHarness.restart, LogHarness.reopen], ids=["running", "stopped", "killed"])
@pytest.mark.parametrize(("count", "last_sequence"), [(2, MAX_SEQUENCE), (3, 0), (6, 3)])
def test_the_next_batch_of_a_known_producer_wraps(
    log_harness: LogHarness, count: int, last_sequence: int, restart
) -> None:
    log_harness.append(sent(MAX_SEQUENCE - 2, 1))
    log_harness.append(sent(MAX_SEQUENCE - 1, count))
    if restart is not None:
        restart(log_harness)
    assert log_harness.log.producers.by_id[1].last_sequence == last_sequence

    retry = log_harness.append(sent(MAX_SEQUENCE - 1, count))
    assert (retry.duplicate, retry.base_offset) == (True, 1)

    following = (last_sequence + 1) & MAX_SEQUENCE
    assert log_harness.try_append(sent(following + 1, 1)).error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    appended = log_harness.append(sent(following, 1))
    assert (appended.duplicate, appended.base_offset) == (False, 1 + count)
