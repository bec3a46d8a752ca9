"""Turns the journal of a run into verdicts.

The journal has one JSON object per line, with an `event` and a `class`:

- `found`: all test `methods` of the class. `unloadable`: the class cannot be loaded, for the reason in `note`.
- `started` and `finished`: an attempt to run `methods`. A finished attempt replaces their earlier results.
- `result`: the `status` and `note` of one `variant` of `methods`. The status is `passed`, `failed`, `timeout`,
  `skipped`, or `offline` for a test that passed without starting a node.

Tests count as passed or skipped only when all selected methods of their class have finished. Failures always count.
"""

import json
import re
import tomllib
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field

FAILURES = ("failed", "timeout", "lost")
VERDICTS = ("passed", "expected failures", "other failures", "skipped", "excluded", "without a broker", "unfinished")


class Expectations:
    """The lists of expectations.toml. Each maps patterns of test names to a reason."""

    def __init__(self, text):
        self._entries = tomllib.loads(text)
        for kind, entries in self._entries.items():
            if kind not in ("fails", "excluded") or not all(entry.get("reason") for entry in entries):
                raise ValueError(f"Every entry must be [[fails]] or [[excluded]] and have a reason; check [[{kind}]]")

    def reason(self, kind, name):
        """Return why a class or test is listed, or None. A pattern matches whole parts of the dotted name."""
        for entry in self._entries.get(kind, ()):
            if re.search(_any_of(entry["tests"]), name):
                return entry["reason"]
        return None

    def pattern(self, kind):
        """Return a regular expression that matches every listed test."""
        return _any_of([pattern for entry in self._entries.get(kind, ()) for pattern in entry["tests"]])


def _any_of(patterns):
    return rf"(^|\.)({'|'.join(patterns)})($|[.#])"


class Journal:
    def __init__(self, lines):
        self.methods = {}
        self.unloadable = {}
        self.finished = set()
        self.results = defaultdict(dict)
        """The status and note of each variant, by class and method."""
        self.failed_earlier = set()
        """The tests that failed in an attempt before the last."""
        self._standing = defaultdict(dict)
        """The failures of earlier attempts, which stand until a later attempt finishes."""
        for line in lines:
            with suppress(json.JSONDecodeError):  # A killed run may have written half a line.
                self._apply(json.loads(line))

    def outcomes(self, name, method):
        """Return the status and note of each variant. A failure of the whole method overrides those that passed."""
        results = self.results.get((name, method), {}) | self._standing.get((name, method), {})
        if not results:
            return {"": ("lost", "no result was reported") if (name, method) in self.finished else ("unfinished", "")}
        if len(results) > 1 and (whole := results.get("", ("", "")))[0] in FAILURES:
            return {variant: own if own[0] in FAILURES else whole for variant, own in results.items() if variant}
        return results

    def _apply(self, event):
        name = event["class"]
        if event["event"] == "found":
            self.methods[name] = event["methods"]
            self.unloadable.pop(name, None)
        elif event["event"] == "unloadable":
            self.unloadable[name] = event["note"]
        for key in [(name, method) for method in event.get("methods", ())]:
            if event["event"] == "started":
                self.finished.discard(key)
                earlier = self.results.pop(key, {})
                self._standing[key] |= {variant: own for variant, own in earlier.items() if own[0] in FAILURES}
                self.failed_earlier |= {(*key, variant) for variant in self._standing[key]}
            elif event["event"] == "finished":
                self.finished.add(key)
                self._standing.pop(key, None)
            elif event["event"] == "result" and self.results[key].get(event["variant"], [""])[0] not in FAILURES:
                self.results[key][event["variant"]] = event["status"], event["note"]


@dataclass
class Tally:
    tests: dict = field(default_factory=lambda: {verdict: {} for verdict in VERDICTS})
    """A note or reason for each test, by verdict."""
    unexpected_passes: list = field(default_factory=list)
    passed_on_rerun: list = field(default_factory=list)
    finished_classes: list = field(default_factory=list)
    excluded_classes: list = field(default_factory=list)
    remaining_classes: dict = field(default_factory=dict)

    @property
    def is_success(self):
        problems = self.tests["other failures"] or self.unexpected_passes or self.remaining_classes
        return bool(self.tests["passed"]) and not problems

    def summary(self):
        counts = ", ".join(f"{len(tests)} {verdict}" for verdict, tests in self.tests.items())
        return (
            f"Tests: {counts}.\n"
            f"Of the passed tests, {len(self.passed_on_rerun)} failed in an earlier attempt and "
            f"{len(self.unexpected_passes)} are listed as expected failures.\n"
            f"Classes: {len(self.finished_classes)} finished, {len(self.excluded_classes)} excluded, "
            f"{len(self.remaining_classes)} remaining."
        )

    def report(self):
        """Return the summary, and every test and class that did not simply pass."""
        sections = {verdict: tests for verdict, tests in self.tests.items() if verdict != "passed"}
        sections["passed, but listed as expected failures"] = dict.fromkeys(self.unexpected_passes, "")
        sections["passed after an earlier failure"] = dict.fromkeys(self.passed_on_rerun, "")
        sections["remaining classes"] = self.remaining_classes
        lines = [self.summary()]
        for title, notes in sections.items():
            lines += [f"\n## {title} ({len(notes)})", *(f"{name} {note}".strip() for name, note in notes.items())]
        return "\n".join(lines) + "\n"


def tally(journal, classes, expectations, pattern=""):
    """Judge the tests of `classes` whose `Class.method` matches `pattern`."""
    found = Tally()
    for name in classes:
        if expectations.reason("excluded", name):
            found.excluded_classes.append(name)
        elif name not in journal.methods:
            found.remaining_classes[name] = journal.unloadable.get(name, "")
        elif methods := [method for method in journal.methods[name] if re.search(pattern, f"{name}.{method}")]:
            _judge_class(found, journal, name, methods, expectations)
    return found


def _judge_class(found, journal, name, methods, expectations):
    excluded = {method: why for method in methods if (why := expectations.reason("excluded", f"{name}.{method}"))}
    found.tests["excluded"] |= {f"{name}.{method}": why for method, why in excluded.items()}
    methods = [method for method in methods if method not in excluded]
    missing = sum((name, method) not in journal.finished for method in methods)
    if missing:
        found.remaining_classes[name] = f"{missing} of {len(methods)} methods have not finished"
    else:
        found.finished_classes.append(name)
    for method in methods:
        for variant, (status, note) in journal.outcomes(name, method).items():
            test = f"{name}.{method}{variant}"
            expected = expectations.reason("fails", test)
            if status == "failed" and expected:
                found.tests["expected failures"][test] = expected
            elif status in FAILURES:
                found.tests["other failures"][test] = f"{status}: {note}"
            elif missing:
                found.tests["unfinished"][test] = ""
            else:
                found.tests["without a broker" if status == "offline" else status][test] = note
                if status == "passed" and expected:
                    found.unexpected_passes.append(test)
                if status == "passed" and {(name, method, variant), (name, method, "")} & journal.failed_earlier:
                    found.passed_on_rerun.append(test)
