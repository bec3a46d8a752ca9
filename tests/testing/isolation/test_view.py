"""Tests the periods of a `View` to the millisecond, without a cluster."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.testing import view as view_module
from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.owners import Kind, Owner, owners
from blumfeld.testing.view import TopicKey, View
from tests.testing.fresh_owners import use_fresh_owners

BASE_MS = 1_700_000_000_100
TIMES = range(100)
"""The times of these tests, in milliseconds after `BASE_MS`. None of them is a whole second."""


@pytest.fixture
def clocks(monkeypatch):
    """The real time, and the value of a mocked `time.time` if it is not None."""
    clocks = SimpleNamespace(real=0, mocked=None)
    use_fresh_owners(monkeypatch, lambda: seconds(clocks.real))
    monkeypatch.setattr(view_module, "time", SimpleNamespace(time=lambda: clocks.mocked or seconds(clocks.real)))
    return clocks


@pytest.fixture(autouse=True)
def notes(monkeypatch):
    found = []
    monkeypatch.setattr(notices, "note_takers", [lambda text, key: found.append(text)])
    return found


def seconds(time):
    return (BASE_MS + time + 0.5) / 1000


def view_after(clocks, steps, view=None):
    """Run steps such as `begin_test@10`, each at its time. Shared fixtures run from `pause` to `resume`."""
    view = view or View()
    view.hides = True
    with ExitStack() as fixtures:
        actions = {
            "pause": lambda: fixtures.enter_context(owners.running(Owner(Kind.FIXTURE))),
            "resume": fixtures.close,
        }
        for step in steps.split():
            name, _, time = step.partition("@")
            clocks.real = int(time)
            (actions.get(name) or getattr(view, name))()
    return view


def record(time, topic="orders"):
    return Consumed(topic, 0, time, BASE_MS + time, None, None, ())


def late_times(view, topic="orders"):
    return set(TIMES) - {each.offset for each in view.without_late([record(time, topic) for time in TIMES])}


def times(*periods):
    return {time for first, last in periods for time in range(first, last + 1)}


EARLIER_TEST = "begin_test@10 end_test@20 begin_test@30"


@pytest.mark.parametrize(
    ("steps", "periods"),
    [
        ("begin_test@10", []),
        ("begin_test@10 end_test@20", []),
        (EARLIER_TEST, [(10, 20)]),
        ("begin_test@10 end_test@20 begin_test@20", [(10, 19)]),
        ("begin_test@10 begin_test@15 end_test@20 end_test@25 begin_test@30", [(10, 20)]),
        (f"{EARLIER_TEST} end_test@40 begin_test@50", [(10, 20), (30, 40)]),
        ("begin_test@10 pause@20 resume@30", []),
        ("begin_test@10 pause@20 resume@30 end_test@40 begin_test@50", [(10, 19), (31, 40)]),
        ("begin_test@10 pause@20 pause@25 resume@30 resume@35 end_test@40 begin_test@50", [(10, 19), (31, 40)]),
        ("begin_test@10 pause@20 end_test@40 begin_test@50", [(10, 19)]),
        ("pause@10 resume@20 end_test@40 begin_test@50", []),
        (f"{EARLIER_TEST} accept_earlier_timestamps@35", []),
        (f"{EARLIER_TEST} accept_earlier_timestamps@35 end_test@40 begin_test@50", [(36, 40)]),
        ("begin_test@10 end_test@20 accept_earlier_timestamps@25 begin_test@30", []),
    ],
)
def test_a_timestamp_is_late_only_within_the_running_time_of_an_earlier_test(clocks, steps, periods):
    assert late_times(view_after(clocks, steps)) == times(*periods)


@pytest.mark.parametrize(("last_wait", "has_waited"), [(10, False), (19, True)])
def test_a_timestamp_within_a_test_that_has_waited_only_causes_a_note(clocks, notes, last_wait, has_waited):
    owners.last_wait_ms = BASE_MS + last_wait
    view = view_after(clocks, f"{EARLIER_TEST} end_test@40 begin_test@50")
    assert late_times(view) == (times((30, 40)) if has_waited else times((10, 20), (30, 40)))
    assert ("longer kafka_quiet" in notes[0]) == has_waited


def test_a_test_sees_the_timestamps_that_it_produces_itself(clocks):
    view = view_after(clocks, EARLIER_TEST)
    view.on_producing([None, BASE_MS + 10, BASE_MS + 35])
    assert late_times(view) == times((11, 20))
    assert view._own_timestamps == {BASE_MS + 10}, "other timestamps would only use memory"
    assert late_times(view_after(clocks, "end_test@40 begin_test@50", view)) == times((10, 20), (30, 40))


def test_a_topic_that_is_known_to_hold_old_records_has_no_late_ones_in_that_test(clocks):
    view = view_after(clocks, EARLIER_TEST)
    view.old_topics = {"stock"}
    assert (late_times(view, "stock"), late_times(view)) == (set(), times((10, 20)))
    assert late_times(view_after(clocks, "end_test@30 begin_test@30", view), "stock") == times((10, 20))


@pytest.mark.parametrize(
    ("mocked", "is_behind"),
    [(seconds(9), False), (seconds(10), True), (seconds(20), True), (seconds(21), False), (object(), False)],
    ids=["before", "start", "end", "after", "no number"],
)
def test_a_mocked_clock_within_an_earlier_test_disables_the_check_until_the_test_ends(clocks, mocked, is_behind):
    view = view_after(clocks, EARLIER_TEST)
    for clocks.mocked in (mocked, None):
        assert late_times(view) == (set() if is_behind else times((10, 20)))
    assert late_times(view_after(clocks, "end_test@30 begin_test@30", view)) == times((10, 20))


@pytest.mark.parametrize(("hides", "text"), [(True, "was hidden"), (False, "was made during an earlier test")])
def test_each_of_the_first_ten_late_records_is_reported_once(clocks, notes, hides, text):
    view = view_after(clocks, EARLIER_TEST)
    view.hides = hides
    view.without_late([record(10), record(10)])
    assert late_times(view) == (times((10, 20)) if hides else set())
    assert view.late == {f"orders-0 offset {time}": record(time) for time in range(10, 20)}
    assert [text in note for note in notes] == [True] * 10


def test_the_first_offsets_belong_to_one_topic_id_and_apply_only_while_the_view_hides():
    view = View()
    view.starts[TopicKey("orders", b"1")] = {0: 7}
    assert view.first_offsets("orders", b"1") == {}
    view.hides = True
    assert (view.first_offsets("orders", b"1"), view.first_offsets("orders", b"2")) == ({0: 7}, {})
