"""Runs the rows of `table.py` in this process, and checks that no command lacks one."""

from __future__ import annotations

import io
import os
import selectors
import shlex
import signal
import socket
import sys
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from signal import SIGINT, SIGTERM
from string import Template

import pytest
from click.testing import CliRunner

from blumfeld.cli import container
from blumfeld.cli.kafka_tools import TOOLS
from blumfeld.cli.main import cli, main
from blumfeld.rpc.node_client import NodeClient
from tests.cli.interruptions.table import AT_EACH_REQUEST, DISK_WAITS, IN_PROCESS, IN_SUBPROCESS, WARNING, rows
from tests.helpers.outages import HEALTHY, outage

ROWS = rows(IN_PROCESS)


@pytest.fixture(autouse=True)
def _signals(monkeypatch):
    """Make a signal's default action raise SystemExit with the negative number, instead of ending this process."""

    def deliver(number):
        handler = signal.getsignal(number)
        if handler is signal.SIG_DFL:
            sys.exit(-number)
        handler(number, None)

    monkeypatch.setattr(signal, "raise_signal", deliver)
    monkeypatch.setattr(signal, "alarm", lambda _: None)
    on_sigint, on_sigterm = signal.signal(SIGINT, signal.default_int_handler), signal.signal(SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(SIGINT, on_sigint)
    signal.signal(SIGTERM, on_sigterm)


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    directory = tmp_path_factory.mktemp("formatted") / "data"
    assert CliRunner().invoke(cli, ["format", "--data", str(directory)]).exit_code == 0
    return directory


@pytest.fixture(scope="module")
def cluster():
    with outage(HEALTHY) as healthy:
        yield healthy


def signal_at_first_wait(patch, number, command):
    """Deliver a signal when the command first waits. Return a list that holds the signal until then."""
    pending = [number]
    select, connect = selectors.DefaultSelector.select, socket.socket.connect

    def wait(*_, **__):
        if pending:
            signal.raise_signal(pending.pop())

    def on_select(selector, timeout=None):
        if timeout != 0:
            wait()
        return select(selector, timeout)

    def on_connect(client, address):
        if pending and client.getblocking():
            with client:
                wait()
        return connect(client, address)

    class Output(io.TextIOWrapper):
        def write(self, text):
            if text:
                wait()
            return super().write(text)

    patch.setattr(selectors.DefaultSelector, "select", on_select)
    patch.setattr(socket.socket, "connect", on_connect)
    patch.setattr(sys, "stdout", Output(io.BytesIO(), "utf-8"))
    if command in DISK_WAITS:
        patch.setattr(DISK_WAITS[command], wait)
    return pending


def open_input(kind, stack):
    if kind == "file":
        return stack.enter_context(Path("schema.avsc").open())
    reading, writing = reversed(os.openpty()) if kind == "terminal" else os.pipe()
    stack.callback(os.close, writing)
    return stack.enter_context(os.fdopen(reading))


@pytest.mark.parametrize("number", [SIGINT, SIGTERM], ids=["Ctrl-C", "SIGTERM"])
@pytest.mark.parametrize("row", ROWS)
def test_a_waiting_command_ends_as_its_row_says(row, number, data, tmp_path, capsys):
    line, _, input_kind = row.partition(" <")
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        words = shlex.split(Template(line).substitute(silent=f"127.0.0.1:{port}", port=port, data=data))
        patch.chdir(tmp_path)
        Path("schema.avsc").write_text('"string"\n')
        patch.setenv("KAFKA_BOOTSTRAP_SERVERS", f"127.0.0.1:{port}")
        for variable in ("SCHEMA_REGISTRY_URL", "BLUMFELD_SCHEMA_REGISTRY", "BLUMFELD_COMMAND_CONFIG"):
            patch.delenv(variable, raising=False)
        patch.setattr("blumfeld.cli.commands.logs.REPEAT_WITHIN_S", 0)
        patch.setattr("blumfeld.cli.common.session.REPEAT_WITHIN_S", 0)
        patch.setattr(sys, "argv", words)
        patch.setattr(sys, "stdin", open_input(input_kind, stack))
        pending = signal_at_first_wait(patch, number, words[0])
        with pytest.raises(SystemExit) as end:
            container.run(words[0]) if words[0] in TOOLS else main(words)
    errors, expected = capsys.readouterr().err, ROWS[row]
    assert not pending, f"the command never waited: {errors}"
    assert end.value.code == expected.code(number), errors
    assert not (tmp_path / "saved.json").exists()
    if number == SIGINT:
        assert expected.message in errors
        assert errors.count(WARNING) == (expected.message == WARNING)


@pytest.mark.slow
@pytest.mark.parametrize("line", AT_EACH_REQUEST)
def test_no_step_turns_a_signal_into_success(cluster, line, monkeypatch):
    send, remaining = NodeClient.send, 0

    async def counting_send(client, request, **options):
        nonlocal remaining
        if client._env is cluster.env:  # not a broker's own client
            remaining -= 1
            if remaining == 0:
                signal.raise_signal(SIGTERM)
        return await send(client, request, **options)

    monkeypatch.setattr(NodeClient, "send", counting_send)
    monkeypatch.setattr("blumfeld.cli.commands.produce.SystemClock", lambda: cluster.env.clock)
    for step in count(1):
        remaining = step
        result = cluster.run(line.replace("{}", str(step)))
        if remaining > 0:
            break
        assert result.code == 128 + SIGTERM, f"at request {step}: {result}"
    assert step > 1
    assert result.code == 0, result


def test_every_command_has_a_row():
    commands = list(TOOLS)
    for name in cli.list_commands(None):
        subcommands = getattr(cli.get_command(None, name), "commands", ())
        commands += [f"{name} {each}" for each in subcommands] or [name]
    lines = [*ROWS, *rows(IN_SUBPROCESS)]
    missing = [command for command in commands if not any(f"{line} ".startswith(f"{command} ") for line in lines)]
    assert not missing, f"Add rows to table.py for {', '.join(missing)}"
