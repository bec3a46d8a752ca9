"""Tests for the delivery state of a share partition: acknowledgements, locks and state writes."""

from __future__ import annotations

import pytest

from blumfeld.broker.share.delivery_state import ACCEPT, GAP, REJECT, RELEASE, RENEW, Saved
from blumfeld.protocol.errors import ErrorCode
from tests.broker.share.story import LOCK_MS, Story

NONE, INVALID = ErrorCode.NONE, ErrorCode.INVALID_RECORD_STATE
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4


def test_accept_takes_effect_once_it_is_persisted() -> None:
    story = Story((0, 9))
    story.fetch()
    assert story.say(0, 4, ACCEPT) is NONE
    assert story.deliveries.start == 0
    assert story.write() == [Saved(0, 4, ACKNOWLEDGED, 1)]
    assert (story.deliveries.start, story.deliveries.in_flight) == (5, 5)


def test_each_record_may_have_its_own_acknowledge_type() -> None:
    story = Story((0, 3))
    story.fetch()
    assert story.say(0, 3, ACCEPT, RELEASE, REJECT, GAP) is NONE
    written = {(batch.first, batch.last, batch.state) for batch in story.write()}
    assert written == {(0, 0, ACKNOWLEDGED), (1, 1, AVAILABLE), (2, 2, ARCHIVED), (3, 3, ARCHIVED)}
    assert story.fetch("bob") == [(1, 1, 2)]


def test_acknowledgement_is_rolled_back_if_the_write_fails() -> None:
    story = Story((0, 3))
    story.fetch()
    story.say(0, 3, ACCEPT)
    story.write(succeeded=False)
    assert story.fetch("bob") == []
    assert story.say(0, 3, ACCEPT) is NONE, "the acknowledgement can be retried"


def test_failed_write_after_lock_expiry_releases_the_records() -> None:
    story = Story((0, 3))
    story.fetch()
    story.say(0, 3, ACCEPT)
    change = story.deliveries.take_change()
    assert change is not None
    story.pass_ms(LOCK_MS)
    assert story.fetch("bob") == [], "the write may still succeed"
    story.deliveries.written(story.limits, story.now_ms, succeeded=False)
    assert story.fetch("bob") == [(0, 3, 2)]


def test_only_one_state_write_is_in_flight() -> None:
    story = Story((0, 9))
    story.fetch()
    story.say(0, 4, ACCEPT)
    assert story.deliveries.take_change() is not None
    story.say(5, 9, ACCEPT)
    assert story.deliveries.take_change() is None
    story.deliveries.written(story.limits, 0, succeeded=True)
    assert story.write() == [Saved(5, 9, ACKNOWLEDGED, 1)]


@pytest.mark.parametrize(
    ("first", "last", "kinds", "member", "expected"),
    [
        (0, 4, [ACCEPT], "bob", INVALID),
        (0, 99, [ACCEPT], "ada", ErrorCode.INVALID_REQUEST),
        (5, 9, [ACCEPT], "ada", INVALID),
    ],
    ids=["acquired by another member", "beyond the end", "already released"],
)
def test_invalid_acknowledgements_are_rejected(
    first: int, last: int, kinds: list[int], member: str, expected: ErrorCode
) -> None:
    story = Story((0, 9))
    story.fetch()
    story.say(5, 9, RELEASE)
    story.write()
    assert story.say(first, last, *kinds, member=member) is expected
    assert story.say(0, 4, ACCEPT) is NONE, "the rejected acknowledgement had no effect"


def test_expired_lock_releases_the_records() -> None:
    story = Story((0, 1))
    story.fetch()
    story.pass_ms(LOCK_MS - 1)
    assert story.fetch("bob") == []
    story.pass_ms(1)
    assert story.fetch("bob") == [(0, 1, 2)]
    assert story.say(0, 1, ACCEPT) is INVALID


def test_lock_can_be_renewed_if_enabled() -> None:
    story = Story((0, 1))
    story.fetch()
    story.pass_ms(LOCK_MS - 1)
    assert story.say(0, 1, RENEW) is NONE
    story.pass_ms(LOCK_MS - 1)
    assert story.fetch("bob") == []
    forbidding = Story((0, 1), may_renew=False)
    forbidding.fetch()
    assert forbidding.say(0, 1, RENEW) is INVALID


def test_departed_member_releases_its_records() -> None:
    story = Story((0, 3))
    story.fetch()
    story.deliveries.release("ada", story.limits)
    story.write()
    assert story.fetch("bob") == [(0, 3, 2)]


def test_record_is_archived_at_the_delivery_limit() -> None:
    story = Story((0, 0), (1, 1), max_deliveries=2)
    for deliveries in (1, 2):
        assert story.fetch(most=1) == [(0, 0, deliveries)]
        story.say(0, 0, RELEASE)
        story.write()
    assert story.fetch(most=1) == [(1, 1, 1)]


def test_new_leader_resumes_from_the_persisted_state() -> None:
    saved = [Saved(10, 12, ACKNOWLEDGED, 1), Saved(13, 13, AVAILABLE, 3), Saved(16, 17, ARCHIVED, 5)]
    story = Story((0, 14), (15, 19), start=10, saved=saved)
    assert story.deliveries.start == 13
    taken = [offset for first, last, _ in story.fetch() for offset in range(first, last + 1)]
    story.say(taken[0], taken[-1], ACCEPT)
    story.write()
    while more := story.fetch():
        taken += [offset for first, last, _ in more for offset in range(first, last + 1)]
        for first, last, _ in more:
            story.say(first, last, ACCEPT)
        story.write()
    assert taken == [13, 14, 15, 18, 19]
    assert story.deliveries.start == 20


def test_log_start_offset_may_pass_acquired_records() -> None:
    story = Story((0, 9))
    story.fetch()
    story.deliveries.begin_at(5)
    assert story.say(0, 4, ACCEPT) is NONE, "deleted records are ignored"
    assert story.say(3, 9, ACCEPT) is NONE
    story.write()
    assert story.deliveries.start == 10


def test_late_acknowledgement_of_records_missing_from_the_log_is_rejected() -> None:
    """The records may be in the next leader's log, and that leader only sees the persisted state."""
    story = Story((0, 3), (4, 6), (7, 9))
    assert story.fetch("ada", 1) + story.fetch("ada", 1) == [(0, 3, 1), (4, 6, 1)]
    story.pass_ms(LOCK_MS)
    story.batches = ((0, 3), (7, 9))
    assert story.fetch("bob", 1) + story.fetch("bob", 1) == [(0, 3, 2), (7, 9, 1)]
    assert story.say(4, 6, ACCEPT) is INVALID


def test_late_acknowledgement_below_the_start_offset_waits_for_its_write() -> None:
    story = Story((0, 3), (4, 9))
    story.fetch("ada", 1)
    story.pass_ms(LOCK_MS)
    story.write()
    story.batches = ((4, 9),)
    story.fetch("bob")
    assert story.say(0, 3, ACCEPT) is NONE
    change = story.deliveries.take_change()
    assert change is not None
    assert change.start_offset == 4
    story.deliveries.written(story.limits, story.now_ms, succeeded=False)
    assert story.say(0, 3, ACCEPT) is NONE
    assert story.deliveries.has_changes, "the start offset is not persisted yet"
    story.write()
    assert story.say(0, 3, ACCEPT) is NONE
    assert not story.deliveries.has_changes
