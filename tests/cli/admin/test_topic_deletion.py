"""Deleting an internal topic or `_schemas` asks first on a terminal, and warns otherwise."""

import sys

import pytest

from tests.cli.shell import Terminal, blumfeld, commit, environment, in_terminal

KAFKA_TOPICS = (
    "import sys; from blumfeld.cli.kafka_tools import run_tool; sys.exit(run_tool('kafka-topics', sys.argv[1:]))"
)


def test_a_script_is_warned_and_not_asked(kafka, shell):
    orders = kafka.topic()
    shell("topics", "create", "_schemas")
    done = blumfeld("topics", "delete", orders, "_schemas", bootstrap=shell.servers, stdin="n\n")
    assert (done.returncode, done.stdout) == (0, f"Deleted topic {orders}\nDeleted topic _schemas\n")
    assert done.stderr.startswith("Warning: _schemas holds the schemas")
    assert orders not in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("keys", ["\n", "\x03", "\x04"], ids=["enter", "ctrl-c", "ctrl-d"])
def test_nothing_is_deleted_without_a_confirmation(kafka, shell, keys):
    orders = kafka.topic()
    commit(shell.servers, f"{orders}-group", orders, 0)
    with in_terminal("topics", "delete", orders, "__consumer_offsets", bootstrap=shell.servers) as terminal:
        terminal.read_until(lambda: "Delete __consumer_offsets? [y/N]" in terminal.text)
        terminal.type(keys)
        assert terminal.wait() == 1
        assert "No topic was deleted" in terminal.text
    assert kafka.committed(f"{orders}-group") == {(orders, 0): 0}


@pytest.mark.slow
def test_the_topic_is_deleted_after_a_confirmation_or_with_yes(kafka, shell):
    shell("topics", "create", "_schemas")
    arguments = ["--bootstrap-server", shell.servers, "--delete", "--topic", "_sch.*"]
    with Terminal([sys.executable, "-c", KAFKA_TOPICS, *arguments], environment()) as terminal:
        terminal.read_until(lambda: "Delete _schemas? [y/N]" in terminal.text)
        terminal.type("y\n")
        assert terminal.wait() == 0
    shell("topics", "create", "_schemas")
    with in_terminal("topics", "delete", "_schemas", "--yes", bootstrap=shell.servers) as terminal:
        assert terminal.wait() == 0
    assert "_schemas" not in kafka.topics()
