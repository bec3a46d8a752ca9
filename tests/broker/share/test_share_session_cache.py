"""Tests for the share session cache."""

from __future__ import annotations

from blumfeld.broker.share.share_session_cache import MemberKey, ShareSession, ShareSessionCache, update_partitions
from blumfeld.protocol.errors import ErrorCode

ADA, BOB = MemberKey("g", "ada"), MemberKey("g", "bob")
HERE, THERE = ("PLAINTEXT", 1), ("PLAINTEXT", 2)


def test_each_request_carries_the_next_epoch() -> None:
    sessions = ShareSessionCache(10)
    session = sessions.open(ADA, HERE)
    assert sessions.advance(ADA, 1) is session
    assert sessions.advance(ADA, 1) is ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert sessions.advance(ADA, 2) is session
    assert sessions.advance(ADA, -1) is session
    assert sessions.advance(BOB, 1) is ErrorCode.SHARE_SESSION_NOT_FOUND


def test_epoch_wraps_to_one() -> None:
    sessions = ShareSessionCache(10)
    session = sessions.open(ADA, HERE)
    assert isinstance(session, ShareSession)
    session.epoch = 2**31 - 1
    assert sessions.advance(ADA, 2**31 - 1) is session
    assert session.epoch == 1


def test_session_count_is_limited() -> None:
    sessions = ShareSessionCache(1)
    sessions.open(ADA, HERE)
    assert sessions.open(BOB, HERE) is ErrorCode.SHARE_SESSION_LIMIT_REACHED
    assert isinstance(sessions.open(ADA, THERE), ShareSession), "a member replaces its own session"
    sessions.close(ADA)
    assert isinstance(sessions.open(BOB, HERE), ShareSession)


def test_sessions_are_tracked_by_connection_and_group() -> None:
    sessions = ShareSessionCache(10)
    sessions.open(ADA, HERE)
    sessions.open(BOB, THERE)
    assert sessions.of_connection(HERE) == [ADA]
    sessions.close(ADA)
    assert sessions.of_connection(HERE) == []
    assert sessions.has_members("g")
    sessions.close(BOB)
    assert not sessions.has_members("g")


def test_partitions_are_added_and_forgotten() -> None:
    session = ShareSession(ADA, HERE)
    update_partitions(session, [(b"t", 0), (b"t", 1)], [])
    update_partitions(session, [(b"t", 2)], [(b"t", 0), (b"t", 9)])
    assert list(session.partitions) == [(b"t", 1), (b"t", 2)]


def test_request_adds_and_forgets_several_partitions() -> None:
    session = ShareSession(MemberKey("g", "ada"), ("PLAINTEXT", 1))
    update_partitions(session, added=[(b"a", 0), (b"a", 1), (b"b", 0)], forgotten=[])
    update_partitions(session, added=[], forgotten=[(b"unknown", 0), (b"a", 0), (b"b", 0)])
    assert list(session.partitions) == [(b"a", 1)]
