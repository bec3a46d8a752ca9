"""The advice about what a crash test could not check."""

import os
import subprocess

import pytest

from blumfeld.checks.crash import hints
from blumfeld.checks.crash.baseline import Service


@pytest.mark.slow
@pytest.mark.parametrize("instance", "12")
def test_the_suggested_command_gives_each_instance_its_own_port(instance):
    service = Service(["sh", "-c", "echo 'listening on' $PORT"], None, None, False, 1.0)
    command = hints.own_port(service).split("`")[1]
    output = subprocess.check_output(command, shell=True, text=True, env={**os.environ, "BLUMFELD_INSTANCE": instance})
    assert output == f"listening on 1808{instance}\n"
