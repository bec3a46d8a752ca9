"""The console tools against a simulated broker: the recorded results of Apache Kafka's, and what a stop commits."""

from __future__ import annotations

import asyncio
import errno
import re
import signal

import pytest

from blumfeld.cli.common import repeated_signals
from tests.cli.console_cases import CASES, observe
from tests.cli.simulated_records import simulated_commands


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands:
        yield commands


def consume(cli, topic, *arguments, **more):
    selection = ("--bootstrap-server", cli.kafka.bootstrap_servers, "--topic", topic, "--group", topic)
    return cli.run("kafka-console-consumer", *selection, "--from-beginning", *arguments, **more)


@pytest.mark.quick_sample(one_in=24)
@pytest.mark.parametrize("case", [case for case in CASES if "refused" not in case], ids=lambda case: case["line"])
def test_a_command_line_has_the_same_effect_as_with_kafka(cli, case):
    def run(tool, arguments, stdin):
        return cli.run(tool, *arguments, stdin=stdin)[:2]

    output = re.sub(r"(?m)^.* is deprecated .*\n", "", case["kafka"]["output"])
    assert observe(cli.kafka, case, run) == case["kafka"] | {"output": output}


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("arguments", "output", "code", "printed", "committed"),
    [
        pytest.param(["--max-messages", "2"], {}, 0, "a\nb\n", 2, id="limit"),
        pytest.param(["--timeout-ms", "1000"], {}, 0, "a\nb\nc\n", 3, id="timeout"),
        pytest.param([], {"capacity": 2}, 0, "a\n", 2, id="a closed pipe discards one record"),
        pytest.param([], {"capacity": 2, "error": errno.ENOSPC}, 1, "a\n", 1, id="full disk"),
        pytest.param([], {"capacity": 3, "error": errno.ENOSPC}, 1, "a\nb", 1, id="full disk inside a record"),
    ],
)
def test_a_group_commits_the_records_that_the_summary_counts(cli, arguments, output, code, printed, committed):
    topic = cli.topic("abc")
    result = consume(cli, topic, *arguments, **output)
    assert (result.code, result.out, list(cli.kafka.committed(topic).values())) == (code, printed, [committed])
    assert f"Processed a total of {committed} messages" in result.err


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize("limit", [1, 99, 100, 101, 150, 250])
def test_the_limit_holds_across_writes(cli, limit):
    values = [str(number) for number in range(250)]
    selection = ("--bootstrap-server", cli.kafka.bootstrap_servers, "--topic", cli.topic(values))
    result = cli.run("kafka-console-consumer", *selection, "--from-beginning", "--max-messages", str(limit))
    assert (result.code, result.out.split()) == (0, values[:limit])
    assert f"Processed a total of {limit} messages" in result.err


@pytest.mark.parametrize("signals", [1, 2])
def test_the_first_sigterm_commits_and_the_second_ends_the_process(cli, monkeypatch, signals):
    topic, raised, original = cli.topic("abc"), [], signal.getsignal(signal.SIGTERM)
    monkeypatch.setattr(repeated_signals, "REPEAT_WITHIN_S", 0)
    monkeypatch.setattr(signal, "raise_signal", lambda number: raised.append((number, signal.getsignal(number))))

    async def terminate(_):
        await asyncio.sleep(1)
        for _ in range(signals):
            signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)

    result = consume(cli, topic, meanwhile=terminate)
    assert raised == [(signal.SIGTERM, signal.SIG_DFL)] * (signals - 1)
    assert (result.code, result.out, signal.getsignal(signal.SIGTERM)) == (143, "a\nb\nc\n", original)
    assert list(cli.kafka.committed(topic).values()) == [3]
