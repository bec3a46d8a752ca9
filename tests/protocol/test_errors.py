"""Tests for the error code table, partly against kio's table, which is generated from Apache Kafka's."""

from __future__ import annotations

import pickle

import kio.schema.errors as kio

from blumfeld.protocol.errors import ErrorCode


def test_error_codes_have_no_gaps() -> None:
    assert [int(code) for code in ErrorCode] == list(range(-1, 137))


def test_every_error_has_a_short_description() -> None:
    for code in ErrorCode:
        assert code.text.endswith(".") == (code is not ErrorCode.NONE)
        assert len(code.text) <= 100
        assert isinstance(code.retriable, bool)


def test_names_and_retriability_match_kio() -> None:
    for code in ErrorCode:
        if code < ErrorCode.GROUP_DELETION_FAILED:
            other = kio.ErrorCode(code)
            assert (other.name.upper(), other.retriable) == (code.name, code.retriable)


def test_error_descriptions_are_unique() -> None:
    assert len({code.text for code in ErrorCode}) == len(ErrorCode)


def test_error_code_equals_its_wire_value() -> None:
    assert ErrorCode(3) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert int(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) == 3
    assert pickle.loads(pickle.dumps(ErrorCode.NONE)) is ErrorCode.NONE


def test_leadership_errors_are_retriable_and_fatal_errors_are_not() -> None:
    assert not ErrorCode.NONE.retriable
    assert not ErrorCode.TOPIC_AUTHORIZATION_FAILED.retriable
    assert ErrorCode.NOT_LEADER_OR_FOLLOWER.retriable
    assert ErrorCode.COORDINATOR_LOAD_IN_PROGRESS.retriable


# kio lacks the codes of Kafka 4.4, which start with GROUP_DELETION_FAILED.
