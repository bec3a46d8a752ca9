"""The files of `--report`: the report as JUnit XML and as JSON, and the record and the log of each run."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from blumfeld.checks.crash.verdict.content import Content, place_name
from blumfeld.checks.events import printable

if TYPE_CHECKING:
    from blumfeld.checks.crash.report import Report
    from blumfeld.checks.crash.run import Run


class ReportDirectory:
    """A directory that is created if it is missing. The constructor and the methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path, self._names = path, list[str]()
        (path / "runs").mkdir(parents=True, exist_ok=True)
        for name in "junit.xml", "report.json":  # an earlier pass must not stand for a test that is killed
            self._write(name, "")

    def add_run(self, label: str, run: Run) -> None:
        """Write the record of a run, and the service's output."""
        name = f"runs/{len(self._names) + 1:02}-{label.replace(' ', '-')[:100]}"
        self._names.append(name)
        steps = [{"at_ms": at_ms, "text": text} for at_ms, text in sorted(run.notes, key=lambda note: note[0])]
        record = _plain(run.result, run.service.redact)
        self._write(f"{name}.json", json.dumps({"run": label, "steps": steps, **record}, indent=1))
        self._write(f"{name}.log", run.output.log())

    def add_report(self, report: Report, *, is_strict: bool) -> None:
        """Write the report. Its JSON form lists the files of this test's runs, since older ones are not removed."""
        self._write("report.json", json.dumps({**report.to_json(), "runs": self._names}, indent=2))
        self._write("junit.xml", junit_xml(report, is_strict=is_strict))

    def _write(self, name: str, text: str) -> None:
        (self._path / name).write_text(text, encoding="utf-8", errors="backslashreplace")


def junit_xml(report: Report, *, is_strict: bool) -> str:
    """Return a test case for each scenario. What was not checked is skipped, or an error if it sets the exit code."""
    suite = Element("testsuite", name="blumfeld crash-test")
    for name in dict.fromkeys([*report.checked, *(gap.scenario for gap in report.gaps)]):
        case = SubElement(suite, "testcase", classname="crash-test", name=name)
        found = [finding for finding in report.findings if finding.scenario == name]
        gaps = [gap for gap in report.gaps if gap.scenario == name]
        if found:
            failure = SubElement(case, "failure", type=found[0].kind, message=printable(found[0].summary))
            failure.text = "\n".join(line for finding in found for line in finding.lines([name]))
        elif gaps:
            is_required = is_strict and any(gap.applies for gap in gaps)
            is_error = is_required or not report.checked or report.has_reached_original
            SubElement(case, "error" if is_error else "skipped", message=printable("; ".join(g.reason for g in gaps)))
    suite.set("tests", str(len(suite)))
    for attribute, tag in ("failures", "failure"), ("errors", "error"), ("skipped", "skipped"):
        suite.set(attribute, str(len(suite.findall(f"*/{tag}"))))
    root = Element("testsuites")
    root.append(suite)
    indent(root)
    return re.sub("[\ufffe\uffff]", "\ufffd", tostring(root, encoding="unicode")) + "\n"  # XML forbids these two


def _plain(value: Any, redact: Callable[[str], str]) -> Any:
    if isinstance(value, Content):
        return {"place": place_name(value.place), "text": redact(value.text)}
    if is_dataclass(value):
        return {field.name: _plain(getattr(value, field.name), redact) for field in fields(value)}
    if isinstance(value, Mapping):
        return {key if isinstance(key, str) else "{}-{}".format(*key): item for key, item in value.items()}
    if isinstance(value, frozenset):
        return sorted(value)
    return [_plain(item, redact) for item in value] if isinstance(value, list | tuple) else value
