"""Lines of output are grouped into error entries while they are read."""

import json
import re

import pytest

from blumfeld.testing.services.error_log import MAX_ENTRY_CHARS, ErrorScanner
from blumfeld.testing.services.report import with_entry
from tests.testing.services.log_samples import CAPTURES, entries_of, kind_of

PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in bill\n    bill()\nKeyError: 7'
JAVA = "org.example.Rejected: 7\n\tat org.example.A.bill(A.java:1)"
NODE = "Error: 7\n    at bill (/srv/a.js:1:2)"
GO = "goroutine 1 [running]:\nmain.bill()\n\t/srv/a.go:1 +0x1d\nmain.main()\n\t/srv/a.go:2 +0x1d"
TRACES = pytest.mark.parametrize("trace", [PYTHON, JAVA, NODE, GO], ids=["python", "java", "node", "go"])


def texts_of(*lines):
    return [entry.text for entry in entries_of("\n".join(lines))]


@pytest.mark.parametrize("name", CAPTURES)
def test_the_output_of_real_libraries(name):
    kinds, text = CAPTURES[name]
    entries = entries_of(text)
    assert list(map(kind_of, entries)) == kinds
    for entry in filter(lambda each: each.is_certain, entries):
        assert entry.is_from_client or ("no cents" if entry.has_trace else "cannot bill") in with_entry("", entry.text)
    assert texts_of(text.replace("\n", "\r\n"), "12:00:00 billed\n" * 99) == [entry.text for entry in entries]


@pytest.mark.parametrize("name", CAPTURES)
def test_the_prefix_of_docker_compose_changes_nothing(name):
    text = CAPTURES[name][1]
    for container in "billing-1", "billing":
        assert texts_of(*(f"{container}  | {line}" for line in text.split("\n"))) == texts_of(text)


def test_a_prefix_may_be_the_name_of_a_logger_or_a_level():
    (first, second) = entries_of("billing  | ERROR | cannot bill\nerror  | cannot ship")
    assert (first.matches(re.compile("billing")), second.text) == (True, "error  | cannot ship")


@pytest.mark.parametrize("progress", ["\x1b[2K\r", " 50%|##\r", "\x1b[2K\x1b[1G"])
def test_a_line_may_replace_a_progress_bar(progress):
    assert texts_of(f"{progress}ERROR:root:cannot bill") == ["ERROR:root:cannot bill"]


@pytest.mark.parametrize("name", [name for name, (kinds, _) in CAPTURES.items() if "trace" in kinds])
def test_patterns_match_the_cause_of_a_trace_but_not_its_source(name):
    for entry in entries_of(CAPTURES[name][1]):
        assert entry.matches(re.compile("no cents")) or not entry.has_trace
        assert not entry.matches(re.compile(r"try: |raise |except |throw "))


@pytest.mark.parametrize("encode", [str, lambda trace: json.dumps({"exc": trace, "order": "tea"})])
def test_patterns_match_frames_and_messages(encode):
    source = 'raise NotFound("a\\n", Hidden)'
    (entry,) = entries_of(encode(f"{PYTHON.replace('bill()', source)}\namount\n    Field required"))
    patterns = ["a.py", "in bill", "KeyError: 7", "Field required", "NotFound", "Hidden"]
    assert [each for each in patterns if not entry.matches(re.compile(each))] == ["NotFound", "Hidden"]


@pytest.mark.parametrize("rest", ["", "INFO billed", "  'x',\n" * 99], ids=["end", "next line", "long"])
def test_an_object_that_is_not_closed_hides_no_error(rest):
    entries = entries_of(f"{{\n  level: 'error',\n  message: 'cannot bill',\n{rest}\n{PYTHON}\nERROR other")
    assert "cannot bill" in entries[0].text
    assert [(kind_of(each), each.text[-11:]) for each in entries[-2:]] == [
        ("trace", "KeyError: 7"),
        ("line", "ERROR other"),
    ]


@pytest.mark.parametrize("indent", [0, 2])
@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize("prefix", ["", "billing: ", "[0] ", "2026-01-05T12:00:00.{}Z stdout F "])
def test_an_object_that_spans_lines_may_follow_a_prefix(prefix, is_repeated, indent):
    for level in "info", "error":
        lines = json.dumps({"level": level, "msg": "bill"}, indent=indent).splitlines()
        lines = [prefix.format(7**at) * (is_repeated or not at) + line for at, line in enumerate(lines)]
        assert ["bill" in text for text in texts_of(*lines, "billed")] == [True] * (level == "error")


def test_an_object_is_a_detail_of_the_line_before_it_or_around_it():
    members = '{\n  "level": "error",\n  "msg": "disk full"\n}'
    assert texts_of(f"INFO received {members}") == []
    assert texts_of("ERROR cannot bill", "order: {\n  id: 7\n}") == ["ERROR cannot bill\norder: {\n  id: 7\n}"]
    assert texts_of("ERROR: {", 'ERROR: "tea" is missing') == ["ERROR: {", 'ERROR: "tea" is missing']
    assert texts_of("billing: {", "billing: ERROR: cannot bill") == ["billing: ERROR: cannot bill"]


@pytest.mark.parametrize(
    "step", [{"file": "a.csv", "lines": 3}, {"source": "a", "deadline": 3}, {"profile": 1, "line": 2}]
)
def test_an_array_of_data_is_no_stack_trace(step):
    assert texts_of(json.dumps({"level": "info", "msg": "done", "steps": [step]})) == []


def test_a_trace_of_php_is_one_entry():
    frames = "#0 [internal function]: bill()\n#1 /srv/a.php(7): array_map()\n#2 {main}"
    trace = f"PHP Fatal error:  Uncaught Exception: 7 in /srv/a.php:3\nStack trace:\n{frames}"
    assert texts_of("#1 in the queue", trace, "billed") == [trace]


@TRACES
def test_an_entry_has_its_log_line_and_its_trace_but_no_other_lines(trace):
    entry = f"ERROR cannot bill\n{trace}"
    assert texts_of("ready", entry, "billed 8", "INFO billed 9", "  indented") == [entry]


@TRACES
def test_a_second_trace_is_another_entry(trace):
    assert texts_of("ERROR cannot bill", trace, trace) == [f"ERROR cannot bill\n{trace}", trace]


@TRACES
@pytest.mark.parametrize("between", ["INFO billed", "12:00:00 billed", "billed\n" * 9, "billed\n" * 99])
def test_a_later_trace_is_no_part_of_an_error_line(trace, between):
    first, second = texts_of("ERROR expected", between, trace)
    assert (first, second.endswith(trace)) == ("ERROR expected", True)


@TRACES
def test_a_trace_after_the_end_of_an_entry_is_another_entry(trace):
    entries = []
    scanner = ErrorScanner(entries.append)
    scanner.feed("ERROR expected")
    scanner.end_entry()
    for line in trace.splitlines():
        scanner.feed(line)
    assert [entry.text for entry in entries] == ["ERROR expected", trace]


@pytest.mark.parametrize("rest", ["amount\n  Field required", "DETAIL:  Key (id)=(7) exists.\n[SQL: INSERT]", "  note"])
def test_the_details_of_an_exception_belong_to_its_entry(rest):
    assert texts_of(PYTHON, rest, "billed") == [f"{PYTHON}\n{rest}"]


def test_a_level_in_the_message_of_an_exception_begins_no_entry():
    trace = JAVA.replace("Rejected: 7", "PSQLException: ERROR: duplicate key")
    entry = f"ERROR cannot bill\n{trace}\nCaused by: {trace}"
    assert texts_of(entry) == [entry]


@pytest.mark.parametrize("error", ["Error: 8", "ERROR: 8"])
def test_an_error_after_the_details_of_an_exception_is_another_entry(error):
    assert texts_of(PYTHON, "    detail", error) == [f"{PYTHON}\n    detail", error]


@pytest.mark.parametrize("exception", ["Error: 7", "StopIteration", "decimal.error: 7", "error: 7", "CRITICAL_X: 7"])
def test_the_line_after_python_frames_is_the_exception_whatever_its_name(exception):
    trace = PYTHON.replace("KeyError: 7", exception)
    assert texts_of(trace, "billed") == [trace]


@pytest.mark.parametrize(
    "line", ["  at 12:00:00", "\tat least once (default)", "INFO no Traceback (most recent call last) yet"]
)
def test_lines_that_only_look_like_a_trace(line):
    assert texts_of("INFO ready", line) == []


def test_librdkafka_s_own_lines_are_marked_and_take_no_trace():
    entries = entries_of(f"%3|1767614400.123|FAIL|rdkafka#consumer-1| Connection refused\n{PYTHON}")
    assert [(entry.is_from_client, entry.has_trace) for entry in entries] == [(True, False), (False, True)]


def test_only_the_retries_of_kafkajs_are_marked():
    retries = entries_of(CAPTURES["node-nestjs-retries"][1])
    assert [entry.is_from_client for entry in retries] == [True, True]
    denied = CAPTURES["node-nestjs-retries"][1].replace(
        "This server does not host this topic-partition", "Not authorized"
    )
    exhausted = "ERROR [RpcExceptionsHandler] KafkaJSError: This server does not host this topic-partition"
    assert [entry.is_from_client for entry in entries_of(denied + exhausted)] == [False, False, False]


def test_lines_are_found_across_reads_and_before_more_output_than_is_kept(monkeypatch):
    monkeypatch.setattr("blumfeld.testing.services.output.MAX_BYTES", 64)
    monkeypatch.setattr("blumfeld.testing.services.output._CHUNK_BYTES", 1)
    assert texts_of("\x1b[31mERROR\x1b[0m zwölf", PYTHON, "INFO billed\n" * 20) == [f"ERROR zwölf\n{PYTHON}"]


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("size", [1 << 20, 5 << 20])
def test_a_long_line_keeps_its_level_and_its_cause(size):
    (text,) = texts_of(f'{{"event": "{"x" * size}", "level": "error", "error": "no cents"}}')
    assert len(text) == MAX_ENTRY_CHARS + 1
    assert with_entry("Failed:", text).endswith('x", "level": "error", "error": "no cents"}')


def test_a_long_trace_is_shown_with_each_cause():
    frames = "\tat org.example.A.bill(A.java:1)\n" * 100
    (text,) = texts_of(f"ERROR cannot bill\nA: 1\n{frames}Caused by: B: 2\n{frames}Caused by: C: 3\n{frames}")
    lines = with_entry("Failed:", text).splitlines()
    causes = ["Failed:", "ERROR cannot bill", "A: 1", "…", "Caused by: B: 2", "…", "Caused by: C: 3", "…"]
    assert [line.strip() for line in lines if "A.java" not in line] == causes
