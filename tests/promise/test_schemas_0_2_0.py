"""Tests that a `_schemas` topic written by commit 633ba604 keeps its texts, IDs and GUIDs."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blumfeld.registry.analysis import Parser, Pending, Results
from blumfeld.registry.records import Record
from blumfeld.registry.request import ApiRequest
from blumfeld.registry.routes import find_route
from blumfeld.registry.state import State

RECORDED = json.loads(Path(__file__).with_name("schemas-0.2.0.json").read_text(encoding="utf-8"))


def call(state, method, path, body=None):
    route, parameters = find_route(method, path.split("/"))
    results = Results()
    while True:
        try:
            return route.handler(ApiRequest(parameters, {}, body or {}), state, results)
        except Pending as pending:
            results.compute(pending.job, Parser({}))


@pytest.mark.parametrize(("subject", "body", "entry"), RECORDED["registrations"])
def test_a_repeated_registration_returns_the_stored_version(subject, body, entry) -> None:
    state = State()
    for key, value in RECORDED["records"]:
        state.apply(Record(key.encode(), value.encode()))

    decision = call(state, "POST", f"subjects/{subject}/versions", body)
    assert (decision.records, decision.result) == ((), entry)
    assert entry.items() <= call(state, "POST", f"subjects/{subject}", body).items()
    for path in (f"schemas/ids/{entry['id']}", f"schemas/guids/{entry['guid']}"):
        found = call(state, "GET", path)
        assert (found["schema"], found["guid"]) == (entry["schema"], entry["guid"])
