"""An entry that a correct program can print fails no test, and is never silent."""

import json
import re

import pytest

from blumfeld.testing.helpers import notices
from blumfeld.testing.services import error_watch
from blumfeld.testing.services.printed_records import records_among
from tests.testing.services.fakes import ERROR, TRACE, fake_world, outcome

ALERT = "ALERT: the tank is empty"
RECORD = '{"level": "critical", "message": "disk full"}'


def test_one_note_counts_the_entries_of_all_tests_and_quotes_three_kinds(monkeypatch):
    shown = {}
    with fake_world() as world:
        monkeypatch.setattr(notices, "note_withdrawers", [lambda key: shown.pop(key, None)])
        notices.note_takers[-1] = lambda text, key: shown.update({key: text})
        for texts in ["ALERT: tank 1", "ALERT: tank 2", "ALERT: pump"], [], ["ALERT: valve", "ALERT: pipe"]:
            assert not outcome(world, lambda: world.run("orders", strict=True), "INFO ready", *texts)
    (text,) = [each for each in shown.values() if "doubtful" in each]
    assert "5 doubtful entries" in text
    assert re.findall("ALERT: (.*)", text) == ["tank 1", "pump", "valve"]
    assert all(advice in text for advice in ("ignore_errors=", "expect_error(", " errors="))


@pytest.mark.parametrize("text", [ALERT, RECORD, f"billing: {RECORD}"])
def test_a_pattern_settles_a_doubt(text):
    with fake_world() as world:
        world.broker.values = [RECORD.encode()]
        service = world.run("orders", strict=True, ignore_errors="tank|disk")
        assert not outcome(world, "INFO ready", text)
        service.stop()
        service = world.run("orders", strict=True)
        assert not outcome(world, lambda: service.expect_error("tank|disk"), "INFO ready", text)
        assert world.notes == []


@pytest.mark.slow
@pytest.mark.parametrize(("text", "max_chars"), [(ALERT, 0), (RECORD, error_watch.MAX_CHARS)])
def test_doubts_do_not_count_towards_the_limit(text, max_chars, monkeypatch):
    monkeypatch.setattr(error_watch, "MAX_CHARS", max_chars)
    many = "\n".join([text] * 3 * error_watch.MAX_ERRORS)
    with fake_world() as world:
        world.broker.values = [RECORD.encode()]
        world.run("orders", strict=True)
        assert not outcome(world, "INFO ready", many)
        assert "3000 doubtful entries" in world.notes[0]
        assert ERROR in outcome(world, many, ERROR, many)


def test_more_records_than_can_be_kept_fail_no_test(monkeypatch):
    monkeypatch.setattr(error_watch, "MAX_ERRORS", 3)
    monkeypatch.setattr(error_watch, "MAX_CHARS", 0)
    with fake_world() as world:
        world.broker.values = [RECORD.encode()]
        world.run("orders", strict=True)
        assert not outcome(world, *[RECORD] * 9)
        assert ("9 doubtful entries" in world.notes[0], "5 further errors" in world.notes[0]) == (True, True)


@pytest.mark.parametrize("reads", [["orders"], []])
@pytest.mark.parametrize("text", [RECORD, TRACE, RECORD.replace("disk", "x" * 40_000)], ids=["JSON", "trace", "long"])
def test_an_error_that_repeats_an_input_record_gives_a_note(text, reads):
    with fake_world() as world:
        world.run(*reads, strict=True)
        assert outcome(world, "INFO ready", text)
        world.broker.values = [text.encode()]
        assert not outcome(world, "INFO ready", text)
        assert "repeats a record" in world.notes[0]


@pytest.mark.parametrize("attribute", ["values", "responds"])
def test_an_error_gives_a_note_if_the_input_cannot_be_fetched(attribute):
    with fake_world() as world:
        world.run("orders", strict=True)
        assert not outcome(world, lambda: setattr(world.broker, attribute, None), ERROR)
        assert ("could not be compared" in world.notes[0], ERROR in world.notes[0]) == (True, True)


@pytest.mark.parametrize(
    "member", ['"msg":"ü 🎉"', '"größe":1.50', r'"msg":"\u00FC\/"', '"seconds":0.00002', '"time":1.7E9']
)
@pytest.mark.parametrize("is_ascii", [False, True])
def test_a_record_may_be_printed_in_another_spelling(member, is_ascii):
    value = f'{{"level":"error",{member}}}'
    text = json.dumps(json.loads(value), indent=2, ensure_ascii=is_ascii)
    assert records_among({text, text.replace("error", "fatal")}, {value}) == {text}


def test_a_record_may_have_another_layout_but_no_error_beside_it():
    fields = {"level": "error", "message": "disk full"}
    value = json.dumps(fields)
    records = {value, json.dumps(fields, indent=2), "{ level: 'error', message: 'disk full' }", f"[7] {value}", TRACE}
    errors = {f"ERROR {value}", f"{value}\n{ERROR}", value.replace("full", "gone"), f"{ERROR}\n{TRACE}"}
    assert records_among(records | errors, {value, TRACE, "{}", ""}) == records


def test_a_message_may_continue_after_a_record():
    value = json.dumps({"order": 7, "error": TRACE})
    records = {f"INFO got {value} from orders", f"{value} stored"}
    errors = {f"ERROR got {value} from orders", f"msg={value} level=error", f"INFO got {value}\n{TRACE}"}
    assert records_among(records | errors, {value}) == records


def test_errors_must_not_be_empty():
    with fake_world() as world, pytest.raises(ValueError, match="errors: an empty pattern"):
        world.run(strict=True, errors="")


@pytest.mark.parametrize("is_expected", [False, True])
def test_a_pattern_that_matches_only_source_code_gives_a_note(is_expected):
    trace = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    json.loads(text)\nTypeError: no text'
    with fake_world() as world:
        service = world.run("orders", strict=True, ignore_errors=[] if is_expected else [r"json\.loads"])
        assert not outcome(world, lambda: is_expected and service.expect_error(r"json\.loads"), "INFO ready", trace)
        assert [("only the source code" in each, "TypeError" in each) for each in world.notes] == [(True, True)]


def test_errors_replaces_the_levels_but_not_the_stack_traces():
    with fake_world() as world:
        world.broker.values = [b"!! ERROR cannot bill"]
        service = world.run("orders", strict=True, errors="^!!|KeyError")
        assert not outcome(world, "ready", ERROR, ALERT, RECORD)
        assert outcome(world, "!! ERROR cannot bill")
        assert outcome(world, "billed\n" * 99 + "billing-1  | !! cannot bill\n" + "billed\n" * 99)
        assert "shop.py" in outcome(world, TRACE.replace("KeyError", "OSError"))
        assert not outcome(world, lambda: service.expect_error("cannot bill"), f"!! cannot bill\n{TRACE}")
        assert "ship" in outcome(world, lambda: service.expect_error("bill"), "!! cannot bill\n!! cannot ship")
        assert world.notes == []


@pytest.mark.parametrize("strict", [True, None])
@pytest.mark.parametrize("text", ["", "ready", "%4|1.0|FAIL|x\nready", "INFO ready\n" + "billed\n" * 99])
def test_output_without_levels_gives_one_note_until_a_level_appears(text, strict, monkeypatch):
    withdrawn = []
    monkeypatch.setattr(notices, "note_withdrawers", [withdrawn.append])
    with fake_world() as world:
        world.run("orders", strict=strict)
        assert not outcome(world, text) + outcome(world, text)
        is_noted = bool(strict and text.endswith("ready"))
        assert ["only its stack" in each and "errors=PATTERN" in each for each in world.notes] == [True] * is_noted
        assert not outcome(world, '{"level":30,"msg":"ready"}')
        assert len(withdrawn) == bool(strict)
