"""Asks the command line for shell completions."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import completion
from blumfeld.cli.main import cli
from tests.cli.shell import TIMEOUT_S, Shell


def completions(shell: Shell | None, *words: str) -> set[str]:
    """Return bash's completions for the last word, with a timeout long enough for a busy machine."""
    variables = {
        "KAFKA_BOOTSTRAP_SERVERS": shell.servers if shell else "127.0.0.1:1",
        "_BLUMFELD_COMPLETE": "bash_complete",
        "COMP_WORDS": " ".join(("blumfeld", *words)),
        "COMP_CWORD": str(len(words)),
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(completion, "TIMEOUT_S", TIMEOUT_S)
        done = CliRunner(env=variables).invoke(cli, prog_name="blumfeld")
    assert (done.exit_code, done.stderr) == (0, "")
    return {line.partition(",")[2] for line in done.stdout.splitlines() if line}
