"""Run docs/guides/operations.md from top to bottom in one bash process. Only the port numbers differ from the page."""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

import pytest

from blumfeld.node.ports import free_port
from tests.testing.examples import SHELL_TIMEOUT_S, run_shell_examples, shell_steps

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "operations.md"


def with_free_ports(text: str) -> str:
    ports: dict[str, int] = {}
    for printed in sorted(set(re.findall(r"\b9\d9[23]\b", text))):
        ports[printed] = free_port("127.0.0.1", set(ports.values()))
    return re.sub(r"\b9\d9[23]\b", lambda found: str(ports[found[0]]), text)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32" or shutil.which("bash") is None, reason="the guide uses bash")
@pytest.mark.timeout(SHELL_TIMEOUT_S + 30)
def test_every_command_of_the_operations_guide_works_as_printed(tmp_path: Path) -> None:
    text = with_free_ports(PAGE.read_text())
    assert set(re.findall(r"^```(\w+)", text, re.MULTILINE)) == {"console", "properties"}, "others are not run"
    guide = list(shell_steps(text))
    assert sum(bool(step.output) for step in guide) >= 4
    run_shell_examples(guide, tmp_path)
