"""Tests `blumfeld consume` with --tail, --timestamp, --format and several topics."""

from __future__ import annotations

import json

import click
import pytest

from blumfeld.cli.common.option_values import parse_timestamp
from blumfeld.cli.records.record_output import parse_template
from blumfeld.cli.records.record_selection import metadata_hint
from blumfeld.client.consumer.consumer import LATEST, Consumed, Consumer
from blumfeld.client.consumer.filters import Filter
from blumfeld.client.consumer.newest import newest_records
from blumfeld.client.producing import Message
from blumfeld.client.start_times import parse_time
from blumfeld.testing import Kafka, unique_name
from tests.cli.shell import Shell, blumfeld, commit, in_terminal

NOW_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("given", "text", "ends_line"),
    [
        (r"{key}\t{value}", "{key}\t{value}", False),
        (r"{value}\n", "{value}\n", True),
        ("{value}\n", "{value}\n", False),
        (r"a\b \\ \0 \x41 \r\{key} \\", r"a\b \\ \0 \x41 \r\{key} \\", False),
        (r"C:\\temp\\\t\\n", "C:\\temp\\\t\\n", False),
    ],
)
def test_format_converts_only_tabs_and_newlines(given, text, ends_line):
    template = parse_template(given)
    assert template.text == text
    assert template.ends_line == ends_line


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *((age, NOW_MS - 5_400_000) for age in ("90m", "1h30m", "PT1H30M", "90 min ago")),
        ("2027-01-15T09:00+01:00", NOW_MS),
        ("2027-01-15 08:00", NOW_MS),
        ("99999d", 0),
    ],
)
def test_times(text, expected):
    assert parse_time(text, NOW_MS) == expected


@pytest.mark.parametrize("text", ["", "soon", "-5m", "2mo", "P"])
def test_invalid_times(text):
    with pytest.raises(ValueError, match="Invalid time"):
        parse_time(text, NOW_MS)


def newest(kafka: Kafka, topics, count, *tests, read_committed=False):
    async def find():
        consumer = Consumer(kafka._cluster, read_committed=read_committed)
        ends = {topic: await consumer.offsets(topic, None, LATEST) for topic in topics}
        return await newest_records(kafka._cluster, ends, count, *tests, read_committed=read_committed)

    return [record.value for record in kafka._run(find()).records]


def test_newest_records_of_many_partitions_and_topics(kafka: Kafka):
    topics = [kafka.topic(partitions=12), kafka.topic(), kafka.topic()]
    for parity, partitions in enumerate((11, 1)):
        messages = [Message(b"%d" % n, None, (), 1000 + n, n % partitions) for n in range(parity, 3000, 2)]
        kafka.produce_messages(topics[parity], messages)

    async def is_rare(record):
        return int(record.value) % 701 == 0

    for count in (1, 25, 2500, 5000):
        assert newest(kafka, topics, count) == [b"%d" % n for n in range(3000)][-count:]
    assert newest(kafka, topics, 3, None, is_rare) == [b"1402", b"2103", b"2804"]


def test_newest_records_are_counted_without_markers_and_aborted_records(kafka: Kafka):
    topic = kafka.topic()
    for value in ("a", "b", "aborted"):
        transaction = kafka.transaction()
        transaction.produce(topic, value)
        transaction.abort() if value == "aborted" else transaction.commit()
    kafka.wait_until(lambda: kafka.offsets(topic) == {0: 6})
    with kafka.transaction() as transaction:
        transaction.produce(topic, "open")
        assert newest(kafka, [topic], 3) == [b"b", b"aborted", b"open"]
        assert newest(kafka, [topic], 2, read_committed=True) == [b"a", b"b"]


def test_tail_and_several_topics(shell: Shell, kafka: Kafka):
    first, second = kafka.topic(), kafka.topic()
    kafka.produce_messages(first, [Message(b"tea 1", None, (), 1000), Message(b"coffee", b"k", (), 3000)])
    kafka.produce_messages(second, [Message(b"tea 2", None, (), 2000)])
    assert shell("consume", first, second, "--tail", "2") == f"{second}\ttea 2\n{first}\tk\tcoffee\n"
    assert shell("consume", first, first, "--tail", "1", "--where", "tea") == "tea 1\n"
    assert shell(
        "consume", first, second, "--timestamp", "1970-01-01T00:00:02", "--format", r"{offset}\t{value}\n"
    ) == ("1\tcoffee\n0\ttea 2\n")
    assert "--tail cannot be combined" in shell.fails("consume", first, "--tail", "1", "--from-start")


@pytest.mark.full
def test_following_and_joining_a_group_with_several_topics(shell: Shell, kafka: Kafka):
    first, second = kafka.topic(), kafka.topic()
    kafka.produce(first, "old", "last")
    arguments = ("consume", first, second, "--tail", "1", "--follow", "-n", "2", "--format", "{value}")
    with in_terminal(*arguments, bootstrap=shell.servers) as terminal:
        terminal.read_until(lambda: "last" in terminal.text)
        kafka.produce(second, "new")
        assert (terminal.wait(), terminal.text) == (0, "last\nnew\n")
    lines = shell("consume", first, second, "-g", unique_name("group"), "--from-start", "-n", "3", "--json")
    assert sorted(json.loads(line)["topic"] for line in lines.splitlines()) == sorted([first, first, second])


def test_tombstones_and_purging(shell: Shell, kafka: Kafka):
    topic, compacted = kafka.topic(), kafka.topic(config={"cleanup.policy": "compact"})
    shell("produce", topic, "--tombstone", "--key", "a")
    shell("produce", topic, "--tombstone", stdin="b\n\nc\n")
    assert [(record.key, record.value) for record in kafka.consume(topic)] == [(b"a", None), (b"b", None), (b"c", None)]
    assert "has no value" in shell.fails("produce", topic, "--tombstone", "--key", "a", "value")
    assert "cleanup.policy is compact" in shell.fails("topics", "purge", compacted, topic)
    assert (kafka.consume(topic), kafka.offsets(topic), newest(kafka, [topic], 5)) == ([], {0: 3}, [])


def test_until_stops_each_partition_at_its_first_later_record(shell: Shell, kafka: Kafka):
    topic = kafka.topic(partitions=3)
    times = {0: (1000, 5000, 2000, 3000, 1500), 1: (2500,), 2: (1200,)}
    kafka.produce_messages(topic, [Message(b"%d" % at, None, (), at, index) for index in times for at in times[index]])

    def consume(*options):
        return sorted(map(int, shell("consume", topic, *options).split()))

    assert consume("--until", "1970-01-01T00:00:03") == [1000, 1200, 2500]
    assert consume("--until", "3000", "--offset", "2") == [2000]
    assert consume("--until", "1h", "--timestamp", "1100", "-p", "1", "-p", "2", "-p", "1") == [1200, 2500]
    assert "earlier than --timestamp" in shell.fails("consume", topic, "--timestamp", "1h", "--until", "2h")


def test_purging_up_to_an_offset_or_a_time(shell: Shell, kafka: Kafka):
    topic = kafka.topic(partitions=2, config={"retention.ms": "-1"})
    times = {0: (1000, 1100, 5000, 2000), 1: (1200, 1300)}
    kafka.produce_messages(topic, [Message(b"%d" % at, None, (), at, index) for index in times for at in times[index]])

    def left_after(*options):
        shell("topics", "purge", topic, *options)
        return sorted(int(record.value) for record in kafka.consume(topic))

    assert f"{topic}-1 ends at offset 2" in shell.fails("topics", "purge", topic, "--before-offset", "3")
    assert left_after("-p", "0", "--before-offset", "1") == [1100, 1200, 1300, 2000, 5000]
    assert left_after("--before-offset", "0") == left_after("--before", "0") == [1100, 1200, 1300, 2000, 5000]
    assert left_after("--before", "3000") == [2000, 5000]


def test_a_group_reads_to_the_end_commits_and_exits(shell: Shell, kafka: Kafka):
    topic, group = kafka.topic(partitions=2), unique_name("group")
    kafka.produce_messages(topic, [Message(b"%d" % n, partition=0) for n in range(600)])
    assert shell("consume", topic, "-g", group, "--from-start", "--no-follow").split() == list(map(str, range(600)))
    assert kafka.committed(group) == {(topic, 0): 600, (topic, 1): 0}
    kafka.produce_messages(topic, [Message(b"late", partition=1)])
    assert shell("consume", topic, "-g", group, "--no-follow") == "late\n"


def test_format_handles_null_and_short_fields():
    record = Consumed("orders", 0, 7, NOW_MS, None, b"a", ())
    assert parse_template("{key:>6}|{key}|{key!r}|{key[0]}|{value[3]}|{offset:03}").render(record) == (
        "  None|None|None|None|None|007"
    )
    with pytest.raises(click.ClickException, match="cannot print orders-0 at offset 7"):
        parse_template("{timestamp:c}").render(record)


def test_seconds_and_kcat_formats_get_a_hint(capsys):
    assert (parse_timestamp("1798348231000"), parse_template("{key} 5%s").text) == (1798348231000, "{key} 5%s")
    assert not capsys.readouterr().err
    assert (parse_timestamp("1798348231"), parse_template("%k %s").text) == (1798348231, "%k %s")
    hints = capsys.readouterr().err
    assert "use 1798348231000" in hints
    assert "{key} {value}" in hints


def test_a_filter_on_record_metadata_gets_a_hint():
    assert "--offset or --ranges" in metadata_hint(Filter("offset>1"))
    assert "--partition" in metadata_hint(Filter("tea (-partition=1)"))
    assert not any(metadata_hint(Filter(text)) for text in (".offset>1", '"an offset>1"', "offset", "utc-offset=1"))


@pytest.mark.slow
def test_a_terminal_explains_offsets_outside_the_log(shell: Shell, kafka: Kafka):
    topic, group = kafka.topic(), unique_name("group")
    kafka.produce(topic, "a", "b", "c", "d")
    commit(shell.servers, group, topic, 1)
    shell("topics", "purge", topic, "--before-offset", "2")
    assert shell("groups", group).splitlines()[1:] == [f"{topic}\t0\t1\t4\t3"]
    for arguments, expected in (
        (("groups", group), "below the log start offset 2, so the lag includes 1 deleted"),
        (("consume", topic, "--offset", "100"), f"{topic}-0 has offsets 2 to 3."),
    ):
        with in_terminal(*arguments, bootstrap=shell.servers) as terminal:
            assert terminal.wait() == 0
            assert expected in terminal.text


@pytest.mark.slow
def test_changes_are_confirmed(shell: Shell, kafka: Kafka):
    existing, first, second, third = kafka.topic(), *(unique_name("orders") for _ in range(3))
    done = blumfeld("topics", "create", first, existing, second, "--json", bootstrap=shell.servers)
    assert (done.returncode, [row["topic"] for row in json.loads(done.stdout)]) == (1, [first, second])
    reset = ("groups", unique_name("group"), "--reset", "--to-earliest", "--topic", first, "--execute")
    assert "Committed the new offsets" in blumfeld(*reset, bootstrap=shell.servers).stderr
    for topic in (first, third):
        with in_terminal("produce", topic, "tea", bootstrap=shell.servers) as terminal:
            assert (terminal.wait(), "Created topic" in terminal.text) == (0, topic == third)
