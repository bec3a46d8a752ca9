"""The note about matches that are not committed. `pytest_support/test_notes_about_records.py` uses real producers."""

from collections import deque

from blumfeld.testing import uncommitted_matches
from blumfeld.testing.helpers import notices
from tests.helpers.simulated_kafka import simulated_kafka


def test_each_transaction_of_a_producer_keeps_its_own_outcome(monkeypatch):
    notes = []
    monkeypatch.setattr(notices, "note_or_log", notes.append)
    # The fixture's own transactions get no note, but here they stand for those of a service.
    monkeypatch.setattr(uncommitted_matches, "_own_producers", deque(maxlen=0))
    is_aborted_by_value = {"tea": True, "coffee": False, "milk": True, "water": False}
    with simulated_kafka() as kafka:
        topic = kafka.topic(partitions=1)
        with kafka.transaction() as transaction:
            for value, is_aborted in is_aborted_by_value.items():
                transaction.produce(topic, value)
                if is_aborted:
                    transaction.abort()
                else:
                    transaction.commit()

        for value, is_aborted in is_aborted_by_value.items():
            notes.clear()
            kafka.assert_produced(topic, value)
            assert any("transaction was aborted" in note for note in notes) == is_aborted, value
