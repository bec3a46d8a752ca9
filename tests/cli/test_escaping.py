"""Tests that users' text cannot control a terminal, and that pipes get it unchanged."""

from __future__ import annotations

import io
import json
import subprocess
import sys

import pytest
from rich.console import Console

from blumfeld.cli.common.progress import ProgressBar
from blumfeld.env.printable import EscapingStream, printable
from tests.cli.shell import Terminal, blumfeld, commit, environment

EVIL = "\x1b[31mRED\x07\x9b\u202e"
ESCAPED = "\\x1b[31mRED\\x07\\u009b\\u202e"
needs_terminal = pytest.mark.skipif(sys.platform == "win32", reason="needs pseudo-terminals")


def escaped(text):
    stream = io.StringIO()
    EscapingStream(stream).write(text)
    return stream.getvalue()


def test_only_controls_are_escaped():
    assert escaped(f"{EVIL}\r\x7f\u2066") == f"{ESCAPED}\\r\\u007f\\u2066"
    plain = "a\tb\nZoë \\ 👩\u200d💻 שלום\xa0"
    assert escaped(plain) == plain
    assert printable(f"Zoë\t{EVIL}\n") == f"Zoë\\t{ESCAPED}\\n"


def test_bytes_are_escaped():
    stream = io.StringIO()
    EscapingStream(stream).buffer.write(EVIL.encode() + b"\x9b")
    assert stream.getvalue() == f"{ESCAPED}\\x9b"


def test_escaped_json_has_the_same_value():
    text = "".join(map(chr, range(0x2100)))
    assert json.loads(escaped(json.dumps(text, ensure_ascii=False))) == text


def test_a_progress_bar_escapes_messages_and_leaves_stdout_alone(capsys):
    screen, times, stderr = io.StringIO(), iter(range(9)), sys.stderr
    with ProgressBar("x", 2, "x", clock=lambda: next(times), console=Console(file=screen, force_terminal=True)) as bar:
        bar.advance()
        print(EVIL, file=sys.stderr)
        print(EVIL)
    assert ESCAPED in screen.getvalue()
    assert (capsys.readouterr().out, sys.stderr) == (f"{EVIL}\n", stderr)


@needs_terminal
@pytest.mark.slow
def test_commands_escape_on_a_terminal_and_not_in_a_pipe(shell, kafka):
    topic = kafka.topic()
    group = f"{topic}{EVIL}"
    shell("produce", topic, "-k", EVIL, "-H", f"{EVIL}={EVIL}", EVIL)
    commit(shell.servers, group, topic, 0)
    commands = [
        ["groups"],
        ["groups", group],
        ["groups", f"missing{EVIL}"],
        ["groups", "a", EVIL],
        ["consume", topic, "--tail", "1", "--headers"],
        ["consume", topic, "--tail", "1", "--format", "{key}"],
        ["consume", topic, "--tail", "1", "--raw"],
        ["transactions", EVIL],
        ["dump-log", EVIL],
    ]
    tool = "from blumfeld.cli.container import run; run('kafka-console-consumer')"
    options = ["--bootstrap-server", shell.servers, "--topic", topic, "--from-beginning", "--max-messages", "1"]
    for command in [*(["-m", "blumfeld", *words] for words in commands), ["-c", tool, *options]]:
        with Terminal([sys.executable, *command], environment(shell.servers), columns=300) as terminal:
            terminal.wait()
        assert "\\x1b[31mRED" in terminal.text, terminal.text
        assert not [part for part in ("\x1b[31m", "\x07", "\x9b", "\u202e") if part in terminal.raw], command
        assert command[2:] != ["groups"] or "\x1b[1m" in terminal.raw, "the headings are still bold"
    assert f"\n{group}\t" in shell("groups")
    assert shell("consume", topic, "--tail", "1", "--format", "{key}") == f"{EVIL}\n"
    shell("groups", group, "--delete")


@needs_terminal
@pytest.mark.slow
def test_the_log_of_a_broker_is_escaped(tmp_path):
    ready = tmp_path / "ready.json"
    command = [sys.executable, "-m", "blumfeld", "up", "--port", "0", "--ready-file", str(ready)]
    with Terminal(command, environment(BLUMFELD_LOG="INFO")) as terminal:
        terminal.read_until(ready.exists)
        servers = json.loads(ready.read_text())["bootstrap_servers"]
        script = 'for c in "produce t v" "consume t --from-start --count 1 --group $1"; do "$0" -m blumfeld $c; done'
        with subprocess.Popen(["sh", "-fc", script, sys.executable, EVIL], env=environment(servers)) as clients:
            terminal.read_until(lambda: clients.poll() is not None and "RED" in terminal.text)
    assert "\x1b" not in terminal.raw


def test_the_usage_error_for_a_name_with_a_hyphen_mentions_the_separator(shell):
    for command in (["topics", "delete"], ["describe"], ["consume"], ["groups"]):
        assert "after `--`" in shell.fails(*command, "-orders")
    for name in ("-payments", "-billing"):  # these start with the options -p and -b
        assert "after `--`" in shell.fails("topics", "create", name)


@pytest.mark.parametrize("command", [["groups"], ["topics", "list"]])
def test_a_name_that_was_read_as_an_address_gets_a_hint(shell, command):
    done = blumfeld(*command, "-billing]")  # not a valid host name, so nothing is resolved
    assert (done.returncode, done.stderr.count("`-billing]` was read as `-b illing]`. If a name")) == (1, 1)
    assert "was read as" not in shell.fails("groups", "missing", f"-blocalhost:{shell.servers.rpartition(':')[2]}")
    assert "hyphen" not in shell.fails("config", "--unknown")
