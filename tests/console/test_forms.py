"""Tests that the console's forms refuse the values that they would ignore or misread."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from blumfeld.console.control import NodeResponses
from blumfeld.console.forms import Form
from blumfeld.console.pages import faults
from blumfeld.console.search import Search
from tests.cli.shell import commit
from tests.console.console_client import ORIGIN


@pytest.mark.parametrize("text", ["1234567", "1,234,567", " 1 234 567 "])
def test_thousands_can_be_separated(text):
    assert Form({"n": text}).number("n") == Search("t", {"from": "offset", "at": text}).offset == 1234567


@pytest.mark.parametrize("text", ["1,5", "0,001", "1 2", "1,2,3", "1,", ",", "1234,567", "1.000"])
def test_other_separators_are_refused(text):
    reason = "can mean 1.5, 15 or" if text == "1,5" else "ambiguous|expected"
    with pytest.raises(ValueError, match=reason):
        Form({"n": text}).number("n")
    with pytest.raises(ValueError, match=reason):
        Search("t", {"partition": text})


async def test_a_doubtful_form_changes_nothing(console_client, kafka):
    name, empty = kafka.topic(), kafka.topic()
    kafka.produce(name, "kept")
    commit(kafka.bootstrap_servers, name, name, 0)
    token = (await console_client.get("/new-topic")).soup.select_one("[name=token]")["value"]
    delete, produce = f"/groups/delete?id={name}", f"/topics/{name}/messages/new"
    for path, fields, reason in (
        (delete, {"topic": ""}, "is empty"),
        (delete, {"topic": [empty, name]}, "several values"),
        (delete, {"topic": empty}, "Nothing to delete"),
        (f"/groups/delete?id=other&id={name}", {}, "several values"),
        (f"/groups/reset?id={name}", {"to": "earliest", "value": "1"}, "takes no value"),
        (produce, {"value": "typed", "value_as": "null"}, "ignores the text"),
        (produce, {"value_as": "same"}, "not available"),
        (produce, {"value": "v", "topic": " "}, "is empty"),
        (f"/topics/{name}/partitions", {"partitions": "1,5"}, "ambiguous"),
        (f"/topics/{empty}/purge", {"name": empty}, "Nothing to delete"),
        (f"/topics/{name}/messages/schemas/forget", {"name": "x.avsc"}, "Nothing to remove"),
        (f"/config?of=topic&id={name}&name=retention.ms", {"value": "1", "for_all": "1"}, "Only a broker config"),
    ):
        assert reason in (await console_client.post(path, {"token": token, **fields}, origin=ORIGIN)).text, path
    assert kafka.committed(name) == {(name, 0): 0}
    assert kafka.offsets(name) == {0: 1}


@pytest.mark.parametrize(
    ("handler", "fields", "reason"),
    [
        (faults.add, {"effect": "drop reply"}, r"only on node\(s\) 1: node 2 is down"),
        (faults.clock, {"verb": "resume"}, r"only on node\(s\) 1: node 2 is down"),
        (faults.add, {"effect": "drop reply", "broker": ""}, "is empty"),
        (faults.undo, {"id": ""}, "is empty"),
        (faults.save, {"name": ""}, "is empty"),
    ],
)
async def test_a_partial_change_or_an_empty_selection_of_faults_fails(handler, fields, reason):
    visit = AsyncMock(form=Form(fields))
    visit.controls.ask_each.return_value = NodeResponses({1: {}}, {2: "node 2 is down"})
    with pytest.raises(ValueError, match=reason):
        await handler(visit)
