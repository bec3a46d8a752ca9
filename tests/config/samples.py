"""Sample properties that are checked against both Blumfeld and Apache Kafka."""

from __future__ import annotations

LINES: dict[bytes, dict[str, str]] = {
    b"": {},
    b"a=1": {"a": "1"},
    b"a=1\nb=2\r\nc=3\rd=4": {"a": "1", "b": "2", "c": "3", "d": "4"},
    b"# a comment\n! another\n  # a third = 1\na=1 # none": {"a": "1 # none"},
    b"# a comment \\\na=1": {"a": "1"},
    b"\n  \t\n\f\na=1\n\n": {"a": "1"},
    b"  a = 1": {"a": "1"},
    b"a: 1": {"a": "1"},
    b"a 1 and more": {"a": "1 and more"},
    b"a\t=\t1": {"a": "1"},
    b"a\f1": {"a": "1"},
    b"a==1": {"a": "=1"},
    b"a = : 1": {"a": ": 1"},
    b"a=": {"a": ""},
    b"flag": {"flag": ""},
    b"a=1  \t": {"a": "1  \t"},
    b"a=1\na=2": {"a": "2"},
    b"listeners=PLAINTEXT://:9092,\\\n    CONTROLLER://:9093": {"listeners": "PLAINTEXT://:9092,CONTROLLER://:9093"},
    b"a=1,\\\r\n  # 2": {"a": "1,# 2"},
    b"a=1\\\n\nb=2": {"a": "1", "b": "2"},
    b"a=1\\": {"a": "1"},
    b"a=1\\\\\nb=2": {"a": "1\\", "b": "2"},
    b"\\\n# a comment\na=1": {"a": "1"},
    b"a\\=b\\:c\\ d=1": {"a=b:c d": "1"},
    b"a=x\\ty\\nz\\qv": {"a": "x\ty\nzqv"},
    b"a=C:\\\\kafka\\\\data": {"a": "C:\\kafka\\data"},
    b"a=\\u00e9\\u4e2d": {"a": "\u00e9\u4e2d"},
    b"a=\\ud83d\\ude00": {"a": "\U0001f600"},
    b"a=1\x0b2\x1c3\x1e4": {"a": "1\x0b2\x1c3\x1e4"},
    b"a=1\x852": {"a": "1\x852"},
    b"a=\xe9": {"a": "\u00e9"},
}
"""File contents and the properties that Java parses from them."""

REJECTED: list[tuple[dict[str, str], str]] = [
    ({"log.retention.hours": "0"}, r"log\.retention\.hours: '0' .*at least 1, or -1"),
    ({"log.retention.minutes": "0", "log.retention.hours": "5"}, r"log\.retention\.minutes: '0'"),
    ({"log.retention.ms": "0"}, r"log\.retention\.ms: '0'"),
    (
        {"replica.lag.time.max.ms": "100"},
        r"replica\.lag\.time\.max\.ms: '100' .*at least replica\.fetch\.wait\.max\.ms",
    ),
    ({"replica.fetch.wait.max.ms": "30001"}, r"replica\.fetch\.wait\.max\.ms: '30001' .*at most replica\.socket"),
    ({"log.cleaner.dedupe.buffer.size": "1048576"}, r"more than 1048576 bytes per cleaner thread .* is 1"),
    ({"log.cleaner.threads": "200"}, r"log\.cleaner\.dedupe\.buffer\.size"),
    ({"log.cleaner.threads": "0"}, r"log\.cleaner\.threads: '0'"),
    ({"queued.max.request.bytes": "1000"}, r"at least socket\.request\.max\.bytes \(104857600\)"),
    ({"max.connections.per.ip": "0"}, r"at least 1 unless max\.connections\.per\.ip\.overrides"),
    ({"connections.max.idle.ms": "100"}, r"more than connection\.failed\.authentication\.delay\.ms \(100\)"),
    ({"cordoned.log.dirs": "/nowhere"}, r"of the directories in log\.dirs: /tmp/kafka-logs"),
    ({"cordoned.log.dirs": "*,/tmp/kafka-logs"}, r"either \* or a list"),
    ({"group.coordinator.rebalance.protocols": "consumer"}, "a list that includes classic"),
    ({"group.consumer.session.timeout.ms": "30000"}, r"at least group\.consumer\.min\.session\.timeout\.ms \(45000\)"),
    ({"group.consumer.heartbeat.interval.ms": "15001"}, r"at most group\.consumer\.max\.heartbeat\.interval\.ms"),
    (
        {"group.consumer.heartbeat.interval.ms": "45000", "group.consumer.max.heartbeat.interval.ms": "45000"},
        r"less than group\.consumer\.session\.timeout\.ms",
    ),
    ({"group.consumer.assignment.interval.ms": "15001"}, r"group\.consumer\.max\.assignment\.interval\.ms"),
    ({"log.cleaner.max.compaction.lag.ms": "5", "log.cleaner.min.compaction.lag.ms": "6"}, "compaction"),
    ({"broker.id": "2"}, r"broker\.id: '2' .*the same as node\.id \(1\)"),
    ({"early.start.listeners": "OTHER"}, "of the names in listeners: CONTROLLER, PLAINTEXT"),
]
"""Invalid combinations of broker properties, each with a pattern for the expected error."""

ACCEPTED: list[dict[str, str]] = [
    {"log.retention.ms": "-1", "log.retention.hours": "0"},
    {"log.retention.hours": "-5"},
    {"log.retention.ms": "1"},
    {"replica.lag.time.max.ms": "100", "replica.fetch.wait.max.ms": "100"},
    {"log.cleaner.dedupe.buffer.size": "1048577"},
    {"queued.max.request.bytes": "0"},
    {"queued.max.request.bytes": "104857600"},
    {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:5"},
    {"connections.max.idle.ms": "-1"},
    {"connections.max.idle.ms": "101"},
    {"cordoned.log.dirs": "*"},
    {"log.dirs": "/a,/b", "cordoned.log.dirs": "/b"},
    {"group.consumer.session.timeout.ms": "30000", "group.consumer.min.session.timeout.ms": "30000"},
    {"broker.heartbeat.interval.ms": "9000"},
    {"broker.id": "1"},
    {"early.start.listeners": "PLAINTEXT"},
]

NODE = {
    "node.id": "1",
    "process.roles": "broker,controller",
    "listeners": "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@127.0.0.1:9093",
}
"""The properties that Apache Kafka requires on every node."""
