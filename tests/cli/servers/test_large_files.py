"""A file of settings that is too large is refused with its limit."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import console, registry, up
from blumfeld.launch.text_files import MAX_FILE_BYTES


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("module", "option"),
    [(up, "--config="), (console, "--password-file="), (registry, "--password-file=")],
)
def test_the_error_names_the_file_and_the_limit(tmp_path, module, option):
    with (path := tmp_path / "large").open("wb") as file:
        file.truncate(MAX_FILE_BYTES + 1)
    result = CliRunner().invoke(module.command, [f"{option}{path}"], catch_exceptions=False)
    assert result.exit_code == 1
    assert f"{path}: File is larger than 16 MiB" in result.stderr
    assert "start the broker again" not in result.stderr
