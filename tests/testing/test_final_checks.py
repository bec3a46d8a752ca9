"""The checks that run after a test are bounded, and never raise an error."""

import asyncio
from functools import partial
from types import SimpleNamespace

import pytest

from blumfeld.testing import final_checks
from blumfeld.testing.connection import Connection
from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.owners import Kind, Owner, owners
from blumfeld.testing.simulation.universe import Universe


@pytest.fixture
def notes_of(monkeypatch):
    universe = Universe(0)
    monkeypatch.setattr(final_checks, "now_s", lambda: universe.now)

    def run(*checks):
        notes = []
        monkeypatch.setattr(notices, "test_note_takers", [notes.append])
        connection = Connection(None, SimpleNamespace(), universe.run, 60)
        with owners.running(Owner(Kind.TEST)) as test, test.cleanup:
            for check in checks:
                final_checks.check_after_test(connection, check, check)
            assert not notes, "a check has run during the test"
        return notes

    yield run
    universe.close()


async def note(text="note"):
    return text


def test_a_repeated_check_runs_once(notes_of):
    assert notes_of(note, note) == ["note"]


def test_only_the_latest_checks_run(notes_of):
    texts = [str(number) for number in range(final_checks.MAX_CHECKS + 1)]
    assert notes_of(*(partial(note, text) for text in texts)) == texts[1:]


def test_a_failed_check_does_not_stop_the_next(notes_of):
    assert notes_of(lambda: 1 / 0, note) == ["note"]


def test_the_checks_share_one_time_limit(notes_of):
    assert notes_of(asyncio.Event().wait, note) == []
