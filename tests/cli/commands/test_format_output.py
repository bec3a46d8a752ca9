"""What `blumfeld format` reports for each kind of target."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("options", "formatted", "listening"),
    [
        ("--data data --port 7001", ["1"], ["1"]),
        ("--data data --port 7001 --brokers 2", ["1", "2"], ["1", "2"]),
        ("--config node.properties", ["1"], []),
    ],
)
def test_only_the_first_run_formats_and_names_the_ports_that_it_has_saved(
    tmp_path, monkeypatch, options, formatted, listening
):
    def run(more=""):
        result = CliRunner().invoke(cli, shlex.split(f"format {options} {more}"), catch_exceptions=False)
        patterns = r"Formatted .* for node (\d)", r"Node (\d) will listen", r"Node (\d) is already formatted, and keeps"
        return result.exit_code, *(re.findall(pattern, result.output) for pattern in patterns)

    monkeypatch.chdir(tmp_path)
    Path("node.properties").write_text("node.id=1\nlog.dirs=logs\nlisteners=PLAINTEXT://127.0.0.1:7001\n")
    assert run() == (0, formatted, listening, [])
    assert run() == (1, [], [], [])
    assert run("--ignore-formatted") == (0, [], [], formatted)
