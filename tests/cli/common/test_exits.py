"""How a command ends if its output fails or loses its reader, or if a signal cannot end its process."""

from __future__ import annotations

import asyncio
import errno
import io
import os
import signal
import subprocess
import sys
from unittest.mock import Mock

import pytest

from blumfeld.cli import container
from blumfeld.cli.common.exits import Interrupted, ending_process, ignoring_closed_pipe
from blumfeld.cli.kafka_tools import TOOLS
from blumfeld.cli.main import main
from blumfeld.cli.records.output_sinks import Sink
from tests.cli.simulated_records import simulated_commands


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands:
        yield commands


def exit_code(line, stdout):
    words = line.split()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdout", stdout)
        patch.setattr(sys, "argv", words)
        with pytest.raises(SystemExit) as end:
            container.run(words[0]) if words[0] in TOOLS else main(words)
    return end.value.code


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
@pytest.mark.parametrize("buffering", [0, -1])
@pytest.mark.parametrize("line", ["--version", "config", "config --json", "kafka-storage random-uuid"])
def test_a_full_disk_is_one_line(line, buffering, capsys):
    with open("/dev/full", "wb", buffering) as full, io.TextIOWrapper(full, "utf-8", write_through=True) as stdout:
        assert exit_code(line, stdout) == 1
    [message] = capsys.readouterr().err.splitlines()
    assert message.startswith("Error: Cannot write the output: No space left on device. Free some space")


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
def test_failed_output_does_not_reach_the_next_file_with_its_descriptor(monkeypatch, tmp_path):
    with open("/dev/full", "wb", 0) as full, io.TextIOWrapper(full, "utf-8", write_through=True) as stdout:
        monkeypatch.setattr(sys, "stdout", stdout)
        with pytest.raises(SystemExit), ending_process():
            (replacement := sys.stdout).write("lost")
        with (tmp_path / "next").open("wb") as file:
            os.dup2(file.fileno(), full.fileno())
        replacement.flush()  # as its finalizer does
    assert (tmp_path / "next").read_bytes() == b""


@pytest.mark.slow
@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_output_that_is_cut_inside_its_last_write_fails(unbuffered, tmp_path):
    resource = pytest.importorskip("resource")
    with (tmp_path / "output").open("w") as file:
        done = subprocess.run(
            [sys.executable, "-B", "-m", "blumfeld", "--version"],
            stdout=file,
            stderr=subprocess.PIPE,
            env={**os.environ, "PYTHONUNBUFFERED": unbuffered},
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (4, 4)),
        )
    assert done.returncode == 1
    [message] = done.stderr.splitlines()
    assert message.startswith(b"Error: Cannot write the output")


def test_unbuffered_output_reaches_its_file_at_once(monkeypatch, tmp_path):
    path = tmp_path / "output"
    with io.TextIOWrapper(path.open("wb", 0), "ascii", "backslashreplace", write_through=True) as stdout:
        monkeypatch.setattr(sys, "stdout", stdout)
        with ending_process():
            sys.stdout.write("thé")
            assert path.read_bytes() == rb"th\xe9"
        assert sys.stdout is stdout


@pytest.mark.parametrize("method", ["write", "flush"])
@pytest.mark.parametrize(
    ("platform", "number", "code"), [("linux", errno.EPIPE, 0), ("win32", errno.EINVAL, 0), ("linux", errno.EINVAL, 1)]
)
def test_a_command_finishes_only_if_the_error_means_a_closed_pipe(platform, number, code, method):
    def command():
        with ending_process(), ignoring_closed_pipe("stdout"):
            sys.stdout.write("created")
            sys.stdout.flush()
            sys.exit(0)

    with open(os.devnull, "wb") as null, pytest.MonkeyPatch.context() as patch:
        stdout = Mock(isatty=lambda: False, fileno=null.fileno)
        getattr(stdout, method).side_effect = OSError(number, "failed")
        patch.setattr(sys, "stdout", stdout)
        patch.setattr(sys, "platform", platform)
        with pytest.raises(SystemExit) as end:
            command()
    assert end.value.code == code


def test_a_closed_output_fails_only_a_command_that_needs_it(capsys):
    assert exit_code("--version", None) == 0
    assert exit_code("config", None) == 1
    [message] = capsys.readouterr().err.splitlines()
    assert "standard output is closed" in message


@pytest.mark.parametrize("error", [OSError(28, "another file"), AttributeError(name="topic", obj=None)])
def test_other_errors_are_not_blamed_on_the_output(error, monkeypatch):
    monkeypatch.setattr(sys, "stdout", None)
    with pytest.raises(type(error)), ending_process():
        raise error


@pytest.mark.parametrize("platform", ["linux", "win32"])
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_process_that_the_signal_cannot_end_exits_with_the_code_of_a_shell(platform, number, code):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(signal, "signal", Mock())
        patch.setattr(signal, "raise_signal", raised := Mock())
        patch.setattr(sys, "platform", platform)
        with pytest.raises(SystemExit) as end, ending_process():
            raise Interrupted(number)
    assert end.value.code == code
    assert raised.called == (platform == "linux")


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("line", "is_busy", "ends"),
    [
        ("consume --from-start --follow", False, True),
        ("consume", False, True),
        ("consume --where absent", True, True),
        ("consume --from-start --group a", False, False),
        ("kafka-console-consumer --from-beginning --topic", False, True),
        ("kafka-console-consumer --from-beginning --group b --topic", False, False),
    ],
)
def test_a_follower_ends_with_its_reader_unless_it_is_in_a_group(cli, monkeypatch, line, is_busy, ends):
    topic = cli.topic("ab")

    async def close_pipe(command):
        for step in range(20):
            if step == 10:
                assert not command.done()
                monkeypatch.setattr(Sink, "is_closed", True)
            if is_busy:
                await cli.append(topic, 0, "c")
            await asyncio.sleep(0.2)
        assert command.done() == ends
        command.cancel()

    result = cli.run(*line.split(), topic, "--bootstrap-server", cli.kafka.bootstrap_servers, meanwhile=close_pipe)
    assert result.code == 0 or not ends


@pytest.mark.parametrize(
    ("number", "own_code", "code"),
    [(errno.ENOSPC, None, 1), (errno.ENOSPC, 0, 1), (errno.ENOSPC, 3, 3), (errno.EPIPE, 0, 0)],
)
def test_a_failure_of_the_last_flush_fails_a_successful_command_unless_the_reader_has_left(number, own_code, code):
    def command():
        if own_code is not None:
            sys.exit(own_code)

    with open(os.devnull, "wb") as null, pytest.MonkeyPatch.context() as patch:
        flush = Mock(side_effect=OSError(number, "failed"))
        patch.setattr(sys, "stdout", Mock(isatty=lambda: False, fileno=null.fileno, flush=flush))
        with pytest.raises(SystemExit) as end, ending_process():
            command()
    assert end.value.code == code
