"""Put the Kafka sections of a failure report into pytest's JUnit XML, if `junit_logging` includes standard output."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final

import pytest

_SECTION: Final = "Captured stdout of Kafka"
"""The XML gets only the sections whose titles begin like those of captured output."""


def configure(config: pytest.Config) -> None:
    """Register the plugin if this process writes JUnit XML with standard output. A pytest-xdist worker writes none."""
    writes_xml = getattr(config.option, "xmlpath", None) and not hasattr(config, "workerinput")
    if writes_xml and config.getini("junit_logging") in ("system-out", "out-err", "all"):
        config.pluginmanager.register(_JunitSections(), "blumfeld-junit")


class _JunitSections:
    def __init__(self) -> None:
        self._texts: dict[str, str] = {}
        """The Kafka sections of each failed test until its teardown, whose report supplies the output for the XML."""

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> Generator[None, Any, None]:
        """Add the sections as output only during this hook, so that the terminal does not show them twice."""
        text = self._texts.pop(report.nodeid, "")
        text += "".join(f"\n--- {title} ---\n{body}\n" for title, body in report.sections if title.startswith("Kafka "))
        if not text:
            yield
            return
        if report.when != "teardown":
            self._texts[report.nodeid] = text
        report.sections.append((_SECTION, text))
        yield
        report.sections = [section for section in report.sections if section[0] != _SECTION]
