"""Tests the rules for repeated, empty, ambiguous and ineffective options, and for closed pipes."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from unittest.mock import patch

import click
import pytest
from click.testing import CliRunner

from blumfeld.cli.admin.reassignment_plan import parse_rate
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.option_values import parse_timestamp
from blumfeld.cli.main import cli
from blumfeld.client.start_times import parse_time
from blumfeld.env.times import parse_timestamp_ms


@click.group(cls=ForwardingGroup)
@click.option("--file")
def group(file):
    pass


@group.command()
@click.argument("name", required=False)
@click.option("-f", "--file")
@click.option("--topic", multiple=True)
@click.option("--port")
@click.option("--timeout", type=float)
@click.option("--execute/--dry-run")
@click.option("--follow/--no-follow")
def new(**values):
    click.echo(values)


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("new -fa --file=b", 2, "--file was given more than once"),
        ("--file a --file b new", 2, "--file was given more than once"),
        ("--file a new --file b", 0, "The last one is used"),
        ("new --file a -f a", 0, "'file': 'a'"),
        ("new --topic a --topic b", 0, "('a', 'b')"),
        ("new --port 1 --port 2", 0, "'port': '2'"),
        ("new --file=", 2, "--file is empty"),
        ("--file '' new", 2, "--file is empty"),
        ("new --topic a --topic ''", 2, "--topic is empty"),
        ("new ''", 2, "NAME is empty"),
        ("new '' --help", 0, "Usage"),
        ("new --timeout NaN", 2, "needs a number"),
        ("new --dry-run --execute", 2, "cannot be combined"),
        ("new --follow --no-follow", 0, "'follow': False"),
    ],
)
def test_a_new_command_follows_the_rules(line, code, text):
    result = CliRunner().invoke(group, shlex.split(line), catch_exceptions=False)
    assert result.exit_code == code
    assert text in result.output


@pytest.mark.parametrize("line", ["consume orders --tail 1 --tail 2", "fault add --error 6 --error 7"])
def test_the_last_value_of_a_plain_setting_wins(line):
    with patch.object(click.Command, "invoke", autospec=True) as invoke:
        assert CliRunner().invoke(cli, line.split()).exit_code == 0
    *_, option, value = line.split()
    assert str(invoke.call_args.args[1].params[option.removeprefix("--")]) == value


def test_every_command_group_checks_its_subcommands():
    context = click.Context(cli)
    for name in cli.list_commands(context):
        command = cli.get_command(context, name)
        assert isinstance(command, ForwardingGroup) or not isinstance(command, click.Group), name


@pytest.mark.parametrize(
    "text",
    [
        *("20200131", "202001310000", "20200131000000", "20200131_000000", "20200131000000000"),
        *("31012020000000", "01312020000000", "1580428800000000", "1580428800000000000"),
    ],
)
def test_an_ambiguous_number_is_refused_with_a_reading_that_is_accepted(text):
    with pytest.raises(click.BadParameter, match="or Unix milliseconds") as refusal:
        parse_timestamp(text)
    assert parse_timestamp(re.search(r"\((.*?)\)", refusal.value.message)[1]) == 1_580_428_800_000


@pytest.mark.parametrize("time_ms", [0, 1000, 1_580_428_800_000, 2_020_013_100_000, 99_999_999_999_999, 2**63 - 1])
def test_other_numbers_are_milliseconds(time_ms):
    assert parse_timestamp(str(time_ms)) == time_ms


@pytest.mark.parametrize("text", ["6M", "6 M ago", "20200131000000", "1580428800"])
def test_the_console_refuses_an_ambiguous_time(text):
    with pytest.raises(ValueError, match="can mean"):
        parse_time(text, 0)


@pytest.mark.parametrize("text", ["6m", "6 MIN", "PT6M", "0H6M"])
def test_minutes_that_cannot_be_months_are_accepted(text):
    assert parse_time(text, 360_001) == 1


@pytest.mark.parametrize("text", ["1701011200000", "2026-01-31+01:00", "2026-01-31T18.30"])
def test_a_date_that_python_would_misread_is_refused(text):
    with pytest.raises(ValueError, match="can mean"):
        parse_timestamp_ms(text)


@pytest.mark.parametrize("text", ["10MB", "10Mb"])
def test_an_ambiguous_rate_is_read_with_a_warning(text, capsys):
    assert parse_rate(text) == parse_rate("10MiB") == parse_rate("10M") == 10 << 20
    assert capsys.readouterr().err == f"Warning: {text} is read as 10MiB, which is 10485760 bytes per second.\n"


@pytest.mark.parametrize(
    ("line", "code"),
    [
        *((f"schemas {name} s --registry a --registry b", 0) for name in ("list", "show")),
        ("schemas delete s --registry a --registry b", 2),
        ("schemas show s --version 1 --version 2", 0),
        ("schemas delete s --version 1 --version 2", 2),
        ("config --node 1 --node 2", 0),
        ("config --data=", 0),
        ("up --data=", 2),
        ("up --unset=", 0),
        ("run --chaos-faults= -- true", 0),
        ("run --chaos-replay= -- true", 0),
        ("topics alter t --delete-config=", 0),
        ("doctor ''", 0),
        ("console ''", 0),
        ("registry ''", 2),
        ("clone ''", 0),
        ("fault add '' --delay 1", 0),
        ("fault remove ''", 2),
        ("topics purge t --before 2020-01-31-10:00", 2),
        ("groups g --reset --to-datetime 2020-01-31-10:00", 2),
    ],
)
def test_a_doubtful_value_is_refused_only_where_it_can_do_harm(line, code):
    with patch.object(click.Command, "invoke", autospec=True):
        result = CliRunner().invoke(cli, shlex.split(line), catch_exceptions=False)
    assert (result.exit_code, "Warning: " in result.stderr) == (code, code == 0), result.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("topics purge {topic}", "Nothing to purge"),
        ("topics purge {topic} --before 2999-01-01", "is in the future"),
        ("topics alter {topic} --partitions 1", "Nothing to add"),
        ("topics alter {topic} --delete-config retention.ms", "Nothing to delete"),
        ("fault remove --control {control}", "No faults"),
        ("brokers describe --all --all-configs", "--all-configs has no effect"),
        ("config --list num.partitions --profile test", "--profile has no effect"),
        ("format --data {empty} --release-version=", "--release-version is empty"),
        ("produce {topic} tea --registry=", "--registry is empty"),
        ("clone {servers} -t {topic} --save {empty}/seed.json --to-command-config {null}", "no effect without --to"),
        ("dump-log --verify {empty}", "no records to verify"),
        ("dump-log --verify {empty} --records", "--records has no effect"),
    ],
)
def test_a_command_reports_what_had_no_effect(kafka, kafka_broker, tmp_path, line, text):
    values = {"topic": kafka.topic(), "control": kafka_broker.control().url, "empty": tmp_path}
    values |= {"servers": kafka_broker.bootstrap_servers, "null": os.devnull}
    runner = CliRunner(env={"KAFKA_BOOTSTRAP_SERVERS": kafka_broker.bootstrap_servers})
    result = runner.invoke(cli, [word.format(**values) for word in line.split()])
    assert result.exit_code == 0, result.output
    assert text in result.output


@pytest.mark.slow
def test_a_closed_pipe_does_not_stop_a_change(kafka, kafka_broker):
    topics = [kafka.topic() for _ in range(3)]
    command = [sys.executable, "-m", "blumfeld", "topics", "delete", *topics, "-b", kafka_broker.bootstrap_servers]
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed:
        subprocess.run(command, stdout=closed, stderr=closed, check=True)
    assert set(topics).isdisjoint(kafka.topics())
