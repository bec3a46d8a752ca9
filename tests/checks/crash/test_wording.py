"""The sentences that say what a service has lost."""

import pytest

from blumfeld.checks.crash.verdict.content import PROBE
from blumfeld.checks.crash.verdict.outcome import Outcome
from blumfeld.checks.crash.wording import affected, missing

INVOICES = Outcome("lost", place="invoices", effects=["invoices: o-1", "invoices: o-2"])
ORDER = Outcome("lost", place="(table orders)", effects=["table orders: o-1"])
TOTAL = Outcome("lost", place="(table totals)", effects=["value.sum should be 7, not 5, in table totals: ana"])
CHARGE = Outcome("lost", place="(http API_URL)", effects=["http API_URL: POST /charges"])
LINE = Outcome("lost", place=PROBE, effects=["probe: o-1"])


@pytest.mark.parametrize(
    ("outcomes", "text"),
    [
        ([INVOICES], "2 records are missing from invoices, although their input offsets are committed."),
        ([ORDER], "1 row is missing from table orders, although its input offset is committed."),
        ([TOTAL, TOTAL], "2 updates are missing from table totals, although"),
        ([LINE], "1 line is missing from the output of --probe, although"),
        ([ORDER, CHARGE], "1 row is missing from table orders and 1 request is missing from http API_URL, although"),
    ],
)
def test_a_loss_names_what_is_missing_and_where(outcomes, text):
    assert missing(outcomes).startswith(text)


def test_effects_are_counted_for_each_place():
    assert affected([ORDER]) == ("1 row in table orders", True)
    phrase = "2 records in invoices, 1 row in table orders and 1 request to http API_URL"
    assert affected([INVOICES, ORDER, CHARGE]) == (phrase, False)
