"""The formats that give a note, the pattern of `errors` that makes each fail, and the fast filters."""

import ast
import json
import random
import re
from pathlib import Path

import pytest

from blumfeld.testing.services import error_log, stack_traces
from blumfeld.testing.services.error_log import ErrorScanner
from tests.testing.services.fakes import fake_world, outcome
from tests.testing.services.log_samples import CAPTURES, HEADERS, TIME, entries_of, kind_of

REFERENCE = Path(__file__).parents[3] / "docs/reference/services.md"
JSON_LEVEL = r'"level": ?"(error|fatal)"'
DOUBTFUL = [  # an entry, the level in it, a harmless replacement of that level, and the pattern
    ('billing: {"level":"error","msg":"no cents"}', "error", "info", JSON_LEVEL),
    (TIME + ' stdout F {"level":"error","msg":"no cents"}', "error", "info", JSON_LEVEL),
    (json.dumps({"msg": "no cents", "level": "error", "error": "x"}, indent=2), ': "error', ': "info', JSON_LEVEL),
    ('{"@fields":{"level":"error"},"@message":"no cents"}', "error", "info", JSON_LEVEL),
    ('{"level":"error","order":"no cents"}', "error", "info", JSON_LEVEL),
    ('{"level":"error","msg":"no cents","a":[}', "error", "info", JSON_LEVEL),
    ("{ level: 'error', message: 'no cents' }", "error", "info", "level: '(error|fatal)'"),
    ("{\n  level: 'error',\n  message: 'no cents'\n}", "error", "info", "level: '(error|fatal)'"),
    ('{"context":{"logLevel":50},"message":"no cents"}', "50", "30", '"logLevel":[56]0'),
    ('{"0":"no cents","_meta":{"logLevelName":"ERROR"}}', "ERROR", "INFO", '"(ERROR|FATAL)"'),
    ('{"data":["no cents"],"level":{"level":40000,"levelStr":"ERROR"}}', "ERROR", "INFO", '"(ERROR|FATAL)"'),
    ('{"priorityName":"ERR","message":"no cents"}', "ERR", "INFO", '"(priorityName|severityLevel)":"(?i:err|crit)'),
    (
        '{"severityLevel":"Error","message":"no cents"}',
        "Error",
        "Info",
        '"(priorityName|severityLevel)":"(?i:err|crit)',
    ),
    ("at=error code=H12 desc='no cents'", "error", "info", r"\b(at|level)=error\b"),
    ("event='no cents' level=50 time=12:00", "50", "30", r"\blevel=[56]0\b"),
    ("level=error reason='no cents'", "error", "info", r"\b(at|level)=error\b"),
    (f"{TIME} [alert] no cents", "alert", "info", r"\b(?i:alert|emergency)\b"),
    (f"[{TIME}] app.ALERT: no cents [] []", "ALERT", "INFO", r"\b(?i:alert|emergency)\b"),
    (f"EMERGENCY [{TIME}] no cents", "EMERGENCY", "INFO", r"\b(?i:alert|emergency)\b"),
    ('{"severity":"ALERT","message":"no cents"}', "ALERT", "INFO", r"\b(?i:alert|emergency)\b"),
    ('{"level":"[ERROR]","msg":"no cents"}', "ERROR", "INFO", "ERROR"),
    ('billing: {"level":"   ERROR","msg":"no cents"}', "ERROR", "INFO", "ERROR"),
    (json.dumps({"level": {"name": "ERROR"}, "msg": "no cents"}, indent=2), "ERROR", "INFO", '"(ERROR|FATAL)"'),
    ("billing ERROR no cents", "ERROR", "INFO", r"^\w+ ERROR "),
]
FRAME_ARRAYS = r'"(stepArray|stack|frames)": ?\['


@pytest.mark.parametrize(("text", "level", "harmless", "pattern"), DOUBTFUL, ids=range(len(DOUBTFUL)))
def test_a_doubtful_format_gives_a_note_and_fails_with_its_pattern(text, level, harmless, pattern):
    with fake_world() as world:
        world.run("orders", strict=True)
        assert not outcome(world, "INFO ready", text.replace(level, harmless))
        assert world.notes == []
        assert not outcome(world, text)
        assert [("1 doubtful entry" in each, "no cents" in each) for each in world.notes] == [(True, True)]
    with fake_world() as world:
        service = world.run("orders", strict=True, errors=pattern)
        assert not outcome(world, text.replace(level, harmless))
        assert "no cents" in outcome(world, text)
        assert not outcome(world, lambda: service.expect_error("no cents"), text)
        assert world.notes == []


@pytest.mark.parametrize("name", ["java-logback-json", "node-tslog-json"])
def test_an_array_of_frames_fails_with_its_pattern(name):
    info, _, warning_with_frames = CAPTURES[name][1].splitlines()
    with fake_world() as world:
        world.run("orders", strict=True, errors=FRAME_ARRAYS)
        assert not outcome(world, info)
        assert outcome(world, warning_with_frames)


@pytest.mark.parametrize("earlier", [*(text for text, *_ in DOUBTFUL), "%3|1.0|FAIL|x"], ids=range(len(DOUBTFUL) + 1))
def test_an_entry_that_fails_no_test_does_not_excuse_the_next_line(earlier):
    last = entries_of(f"{earlier}\nError: cannot bill")[-1]
    assert (last.is_certain, last.is_from_client, last.text.endswith("cannot bill")) == (True, False, True)


@pytest.mark.parametrize("earlier", ["INFO got 1,", "INFO got [", "got 1,\nINFO got 2,"])
def test_an_object_begins_at_its_own_first_line(earlier):
    text = json.dumps({"level": "error", "msg": "no cents"}, indent=2)
    assert [entry.text for entry in entries_of(f"INFO ready\n{earlier}\n{text}")] == [text]


def test_an_indented_object_is_no_detail_of_the_line_before_it():
    assert [kind_of(entry) for entry in entries_of('INFO ready\n {"level":"error","msg":"no cents"}')] == ["doubt"]


def test_the_examples_of_the_reference():
    page = REFERENCE.read_text(encoding="utf-8")
    rows = re.findall(r"(?m)^\| (\*\*The test fails\*\*|\*\*A note\*\*|Nothing) \|.*\| (`.*) \|$", page)
    assert len(rows) >= 3
    for (result, examples), example in [(row, each) for row in rows for each in re.findall("`(.*?)`", row[1])]:
        certainty = [entry.is_certain for entry in entries_of(example)]
        assert certainty == {"**The test fails**": [True], "**A note**": [False], "Nothing": []}[result], examples


def test_the_patterns_of_the_reference_work_as_the_file_spells_them():
    section = REFERENCE.read_text(encoding="utf-8").split("### Patterns for other log formats")[1]
    block = section.split("```")[1]
    tested_patterns = {FRAME_ARRAYS, *(pattern for *_, pattern in DOUBTFUL)}
    for paragraph in block.split("\n\n"):
        comments, literal = paragraph.split("\nerrors = ")
        pattern = ast.literal_eval(literal)
        assert pattern in tested_patterns
        examples = re.findall(r"(?m)^#   (.*)", comments)
        assert examples, paragraph
        for example in examples:
            assert [entry.is_certain for entry in entries_of(example)] == [False], example
            with fake_world() as world:
                world.run("orders", strict=True, errors=pattern)
                assert outcome(world, example), example


def generated_entries():
    levels = ["INFO", "warn", "ERROR", "error", "Fatal", "ERR", "ERROR+4", "ALERT", "emergency", "30", "50", "60"]
    keys = ["level", "Level", "lvl", "@l", "l", "log.level", "log_level", "severity", "priorityName", "at"]
    texts = [header.format(level=level, message="x") for header in HEADERS for level in levels]
    for key, level in [(key, level) for key in keys for level in levels]:
        fields = {key: int(level) if level.isdigit() else level, "msg": "x"}
        texts += [f"{key}={level} msg=x", f"{key}='{level}' time=1", f"shop: {json.dumps(fields)}"]
        texts += [json.dumps(fields, separators=(",", colon)) for colon in (":", ": ", " :  ")]
    texts += ["E0105 12:00:00.1 7 a.go:1] x", "[E 260105 12:00:00 web:7] x", "<3>x", "fail: A.B[0]", "%3|1.0|X|x"]
    texts += ["thread 'main' panicked at a.rs", "2026-01-05 12:00:00.1 E [7] x", "I0105 12:00:00.1 7 a.go:1] x"]
    texts += [text for text, *_ in DOUBTFUL] + [text for _, text in CAPTURES.values()]
    return texts + ["\n".join(f"shop-1  | {line}" for line in text.split("\n")) for text in texts]


def scan(*chunks):
    entries = []
    scanner = ErrorScanner(entries.append)
    for chunk in chunks:
        scanner.feed_lines(chunk)
    return [(kind_of(entry), entry.text) for entry in entries], scanner.has_level


@pytest.mark.slow
@pytest.mark.parametrize("first", ["INFO ready", "ready"])
def test_the_filters_and_the_number_of_earlier_lines_change_nothing(first, monkeypatch):
    rng, texts, filler = random.Random(0), generated_entries(), "12:00:00 x\n"
    filtered = [scan(first, f"{filler * rng.choice([1, 49, 120])}{text}\n{filler * 60}") for text in texts]
    for name in "may_be_error", "may_have_level", "may_have_trace":
        monkeypatch.setattr(error_log, name, lambda text: True)
    monkeypatch.setattr(stack_traces, "may_have_trace", lambda text: True)
    for text, result in zip(texts, filtered, strict=True):
        assert result == scan(first, filler, *text.split("\n"), filler), text
