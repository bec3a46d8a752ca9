"""Tests when a chaos report proves that no fault reached an application."""

import pytest

from blumfeld.checks.chaos.chaos import missed_application


@pytest.mark.parametrize(
    ("clients", "gaps", "expected"),
    [
        ([], {}, True),
        (["blumfeld-cli"], {}, True),
        (["blumfeld-cli", "till"], {}, False),
        ([""], {}, False),
        ([], {"missing": [1]}, False),
        (["blumfeld-cli"], {"count": 2}, False),
    ],
)
def test_only_a_complete_report_without_an_application_is_proof(clients, gaps, expected):
    report = {"count": len(clients), "faults": [{"client_id": name} for name in clients], "missing": []}
    assert missed_application(report | gaps) is expected
