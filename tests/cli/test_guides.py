"""Run the `console` blocks of the guides as printed, on their default ports."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.helpers.own_network import has_network_namespaces, in_network_namespace
from tests.testing.examples import SHELL_TIMEOUT_S, Step, run_shell_examples, shell_steps

GUIDES = Path(__file__).parents[2] / "docs" / "guides"
SECOND_TERMINAL = """
stop_broker() { if [ -n "$broker" ]; then kill $broker; wait $broker; broker=; fi; }
blumfeld() {
    if [ "$1" != up ] || [ "$2" = -d ]; then command blumfeld "$@"; return; fi
    stop_broker
    env blumfeld "$@" --ready-file broker.ready >>broker.log 2>&1 &
    broker=$!
    until [ -f broker.ready ]; do kill -0 $broker || return 1; sleep 0.05; done
}
"""
"""The reader runs a foreground `blumfeld up` in a second terminal, and stops it before the next `blumfeld up`."""


@pytest.mark.slow
@pytest.mark.skipif(not has_network_namespaces(), reason="the examples use port 9092, so they need a network namespace")
@pytest.mark.timeout(SHELL_TIMEOUT_S + 30)
@pytest.mark.parametrize(
    "page",
    ["command-line.md", "security.md", "schema-records.md", "dead-letters.md"],
)
def test_shell_examples_run_as_printed(page: str, tmp_path: Path) -> None:
    steps = list(shell_steps((GUIDES / page).read_text()))
    assert any(step.output for step in steps)
    steps = [Step(SECOND_TERMINAL, ""), *steps, Step("stop_broker\n", "")]
    run_shell_examples(steps, tmp_path, in_network_namespace("bash"))
