"""A chaos report names a cause only if the failure itself points to it."""

import pytest

from blumfeld.checks.chaos.failure import MAX_CHARACTERS
from blumfeld.checks.chaos.verdict import summarise
from tests.checks.chaos.scenes import (
    CLOSED,
    COMMIT,
    LEAVE,
    READ,
    REJECTED,
    RESUMED,
    analysis,
    duplicate,
    lines,
    write,
)

TIMEOUT = "TimeoutError: Timed out after 10 s waiting until all orders are seen"
UNCONSUMED = "AssertionError: expected group billing to consume orders up to offsets {0: 3}, but it has no commit"
JOIN = {"kind": "member", "group": "billing", "member": "m", "static": False, "is_join": True}
REDELIVERY = [READ, REJECTED, RESUMED, READ, COMMIT]


def cause(*events, **options):
    """Return the likely cause, or an empty string after checking that the report gives no advice."""
    report = lines(*events, **options)
    if report[0].startswith("Likely cause: "):
        assert report[1].startswith("Evidence: ")
        return report[0]
    assert not any(word in line for line in report for word in ("Likely", "Set ", "Make ", "Catch "))
    return ""


@pytest.mark.parametrize(
    "failure",
    [
        "assert 3 == 2\n +  where 3 = len([<Message>, <Message>, <Message>])",
        "assert 2 == 3\n +  where 3 = len(records)",
        "AssertionError: assert [b'A1', b'A1', b'A2'] == [b'A1', b'A2']",
        "AssertionError: assert [b'A1', b'A1'] == [b'A1', b'A2']",
        "assert [{'id': 1}, {'id': 1}, {'id': 2}] == [{'id': 1}, {'id': 2}]",
        "assert [Record(...), Record(...)] == [Record(...)]\n  \n  Left contains one more item: Record(id=2)",
        "AssertionError: assert b'A1' == b'A2'",
        "assert [0, 0, 1, 2] == [0, 1, 2, 3]",
        "AssertionError: orders has 2 records with JSON value {'id': 0} (expected 1); the matching records are",
        "AssertionError: 3 != 2",
        "Failed: DID NOT RAISE <class 'errors.EndOfPartition'>",
        "AssertionError: Lists differ: ['A1', 'A1', 'A2'] != ['A1', 'A2']",
        "AssertionError: Expected 'mock' to have been called once. Called 2 times.",
        "org.opentest4j.AssertionFailedError: expected: <[A1, A2]> but was: <[A1, A1, A2]>",
        "\nExpected size: 2 but was: 3 in:\n[x, x, y]",
        "expect(received).toBe(expected)\n\nExpected: \x1b[32m2\x1b[39m\nReceived: \x1b[31m3\x1b[39m",
        'Error: toEqual\n\n- Expected  - 0\n+ Received  + 1\n\n  Array [\n    "A1",\n+   "A1",\n    "A2",\n  ]',
        "Error: Not equal: \n\texpected: 2\n\tactual  : 3",
        "got [A1 A1 A2], want [A1 A2]",
        "expected 2 records, got 3 records",
    ],
)
def test_a_result_with_a_repeat_points_to_the_duplicate(failure):
    assert "are the same record" in cause(*duplicate(), failure=failure)


@pytest.mark.parametrize(
    "failure",
    [
        "",
        TIMEOUT,
        "KeyError: 'orders'",
        "AssertionError: 2 != 3",
        "assert (1 + 1) == 3",
        "assert 500 == 200",
        "assert 3 > 10",
        "assert b'total' in b'A1'",
        "AssertionError: orders has no record with JSON value {'id': 7}; the topic contains (all 3):",
        "assert 201 == 200",
        "assert 'paid' == 'open'",
        "assert {b'A1'} == {b'A1', b'A2'}",
        "assert [b'A2', b'A1'] == [b'A1', b'A2']",
        "assert [True, True] == [True, False]",
        "ConnectionRefusedError: the database is down",
        "assert b'A1' == b'a1'",
        "assert [b'A1', b'A2', b'A2'] == [b'A1', b'A2']\n  \n  Left contains one more item: b'A2'",
        "expected: <[A1, A2, A3]> but was: <[A1, A1, A2",
        "expected: " * MAX_CHARACTERS,
        "got x want x " * MAX_CHARACTERS,
    ],
    ids=lambda failure: failure[:50],
)
def test_a_harmless_duplicate_is_only_an_observation(failure):
    assert not cause(*duplicate(), failure=failure, statement="assert records[0] == order")
    assert lines(*duplicate(), failure=failure)[1].startswith("Observed: Offsets 0 and 1 of orders-0")


@pytest.mark.parametrize(
    ("statement", "is_linked"),
    [
        ("assert consumer.poll() == messages[1]", True),
        ("assert received.empty()", True),
        ("assert response.ok", False),
        ("assert consumer.poll().value == b'paid'", False),
        ("assert messages[0]['total'] == 450", False),
        ("assert len(messages) == limit", False),
        ("assert error_queue.empty()", False),
    ],
)
@pytest.mark.parametrize("failure", ["AssertionError", "assert False\n +  where False = empty()"])
def test_an_assertion_that_shows_no_values_must_be_about_the_next_record(failure, statement, is_linked):
    assert bool(cause(*duplicate(), failure=failure, statement=statement)) is is_linked
    assert not cause(*duplicate(), *REDELIVERY, failure=failure, statement=statement)


@pytest.mark.parametrize(
    ("failure", "statement", "is_linked"),
    [
        ("assert 3 == 2", "assert len(received) == 2", True),
        ("assert 10 == 9", "assert counter == 9", True),
        ("assert 3 == 2", "assert invoice.lines == 2", False),
        ("expect(received).toBe(expected)\n\nExpected: 2\nReceived: 3", "", False),
        ("assert 3 == 2", "assert 3 == len(received)", False),
        ("AssertionError: 3 != 2", "self.assertEqual(3, len(received))", False),
        ("assert ['a', 'b'] == ['a']\n  \n  Left contains one more item: 'b'", "assert roles == ['a']", False),
    ],
)
def test_an_excess_must_be_a_count_of_records(failure, statement, is_linked):
    assert bool(cause(*duplicate(), READ | {"end": 10}, failure=failure, statement=statement)) is is_linked


def test_a_duplicate_that_nobody_fetched_can_change_only_offsets():
    assert not cause(*duplicate()[:-1], failure="assert 3 == 2", statement="assert len(received) == 2")
    assert cause(*duplicate()[:-1], failure="assert 3 == 2", statement="assert high == 2")


def test_a_count_is_not_taken_for_a_value():
    assert not cause(*duplicate(b"0"), failure="assert 0 == 2")
    assert cause(*duplicate(b"0"), failure="AssertionError: b'0' != b'A2'")


def test_the_largest_share_of_an_excess_comes_first():
    events = *duplicate(), REJECTED | {"offset": 3}, RESUMED, READ, COMMIT
    assert "received offsets 0 to 2 of orders-0 again" in cause(*events, failure="assert 6 == 2")


@pytest.mark.parametrize(("value", "key"), [(b"B1", b""), (b"B1", b"k\xff'"), (b'"B1"', b"")])
def test_the_value_selects_one_of_several_duplicates(value, key):
    events = *duplicate(), *duplicate(value, key, topic="invoices")
    assert "invoices-0" in cause(*events, failure="assert ['B1', 'B1'] == ['B1']")


def test_equal_links_name_no_cause_unless_the_excess_needs_both():
    events = *duplicate(), *duplicate(topic="invoices")
    assert not cause(*events, failure="assert 3 == 2")
    assert cause(*events, failure="assert 5 == 3")
    assert "orders-0" in cause(*events, failure="AssertionError: orders\nassert 3 == 2")


@pytest.mark.parametrize("end", [[CLOSED], [LEAVE], [JOIN, RESUMED, LEAVE], [JOIN | {"is_join": False}, CLOSED]])
@pytest.mark.parametrize("failure", [TIMEOUT, "assert 1 == 2", "assert ['A1'] == ['A1', 'A2']", UNCONSUMED, ""])
def test_a_consumer_that_stopped_comes_before_a_harmless_duplicate(end, failure):
    assert "Catch the commit's error" in cause(*duplicate(), REJECTED, *end, failure=failure, end_ms=5_000)


@pytest.mark.parametrize(
    "after",
    [
        [LEAVE | {"at_ms": 4_900}],
        [],
        [JOIN, CLOSED],
        [RESUMED, READ, COMMIT, LEAVE],
    ],
    ids=["closed by the test", "waits for its heartbeat", "rejoins", "resumed"],
)
def test_a_consumer_that_ran_until_the_end_is_not_accused(after):
    log = "ERROR commit failed: UNKNOWN_MEMBER_ID"
    assert not cause(READ, REJECTED, *after, failure=TIMEOUT, log=log, end_ms=5_000)


def test_a_consumer_without_work_left_needs_a_logged_exception():
    events = READ | {"end": 1}, REJECTED, CLOSED
    assert not cause(*events, failure=TIMEOUT, end_ms=5_000)
    assert not cause(*events, failure=TIMEOUT, log="WARNING Auto commit failed: UnknownMemberIdError", end_ms=5_000)
    assert cause(*events, failure=TIMEOUT, log="Traceback (most recent call last):\nCommitFailedError", end_ms=5_000)


def test_a_rejected_last_commit_does_not_hide_the_duplicate():
    assert "same record" in cause(*duplicate(), REJECTED, CLOSED, failure="assert 3 == 2", end_ms=5_000)


@pytest.mark.parametrize("failure", ["aiokafka.errors.CommitFailedError: ...", "KafkaError{code=UNKNOWN_MEMBER_ID}"])
def test_the_error_of_a_commit_is_not_blamed_on_the_redelivery(failure):
    report = "\n".join(lines(*duplicate(), *REDELIVERY, failure=failure))
    assert report.startswith("Likely cause: A rebalance rejected")
    assert "Catch the commit's error" in report
    assert "Make the processing idempotent" not in report


def test_the_word_rebalance_is_not_an_error():
    assert not cause(*REDELIVERY, failure="assert <RebalanceListener> is None")


def test_a_redelivery_explains_a_doubled_total():
    events = [event | {"end": 1} if event is READ else event for event in REDELIVERY]
    assert "Make the processing idempotent" in cause(*events, failure="assert 900 == 450")
    assert not cause(*events, failure="assert 700 == 450")


def test_repeats_in_another_topic_do_not_double_a_total():
    other = *duplicate(topic="invoices"), READ | {"topic": "invoices", "end": 9}
    assert not cause(*duplicate(), *other, failure="assert 20 == 10")


def test_an_offset_that_was_not_committed():
    assert cause(REJECTED, failure="AssertionError: None != 1")
    assert not cause(REJECTED, failure="AssertionError: None != 2")


def test_a_reordering_needs_a_result_in_another_order():
    events = write(-1, b"A1", error="NOT_ENOUGH_REPLICAS"), write(0, b"A2"), write(1, b"A1")
    assert "out of order" in cause(*events, failure="assert ['A2', 'A1'] == ['A1', 'A2']")
    assert "out of order" in cause(*events, failure="assert 'A2' == 'A1'")
    assert not cause(*events, failure=TIMEOUT)
    assert not cause(*events, failure="assert 'A1' == 'a1'")


def test_a_lost_write_needs_a_result_that_lacks_something():
    lost = write(-1, b"A1", error="NOT_ENOUGH_REPLICAS")
    assert "no retry arrived" in cause(lost, failure="assert set() == {b'A1'}")
    assert not cause(lost, failure="assert 'paid' == 'open'")
    assert not cause(lost, failure="AssertionError: InvalidSessionTimeoutError not raised")


def test_the_topic_selects_one_of_several_lost_writes_with_the_same_value():
    lost = [write(-1, b"A1", error="NOT_ENOUGH_REPLICAS", topic=topic) for topic in ("audit", "orders", "mails")]
    assert "orders-0" in cause(*lost, failure="AssertionError: orders\nassert set() == {b'A1'}")


def test_the_first_duplicate_is_named_but_the_last_error():
    events = *duplicate(), write(3, b"A3", error="NO_RESPONSE"), write(4, b"A3"), READ | {"end": 5}
    assert "Offsets 0 and 1" in cause(*events, failure="assert 5 == 3")
    assert "`later`" in cause(REJECTED, REJECTED | {"group": "later"}, failure="CommitFailedError")


def test_a_summary_counts_by_kind_and_client():
    events = *duplicate(), *duplicate(topic="invoices"), *duplicate(topic="audit", client_id="other"), *REDELIVERY
    summary = sorted(summarise(analysis(*events)))
    assert [line.partition(":")[0] for line in summary] == ["Observed 2 times, for example", "Observed", "Observed"]
