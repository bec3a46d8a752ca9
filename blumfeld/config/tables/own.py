"""Blumfeld-specific options, whose names all begin with `blumfeld.`."""

from __future__ import annotations

from blumfeld.config.values import Between, OneOf, Option, Type

PREFIX = "blumfeld."
KAFKA_RELEASES = (*(f"3.{minor}" for minor in range(10)), *(f"4.{minor}" for minor in range(4)))

OPTIONS = (
    Option(
        "blumfeld.memory.max.bytes",
        Type.LONG,
        1 << 30,
        "The most that a broker without a data directory keeps in memory; further appends are refused. -1: no bound.",
        Between(1, also=-1),
    ),
    Option(
        "blumfeld.max.open.files",
        Type.INT,
        16_384,
        "How many segment files a broker holds open at once; the ones not used for longest are closed.",
        Between(64),
    ),
    Option(
        "blumfeld.max.decompressed.bytes",
        Type.INT,
        64 << 20,
        "The most that one compressed batch may become where it has to be opened.",
        Between(1 << 20),
    ),
    Option(
        "blumfeld.create.topics",
        Type.LIST,
        [],
        "Topics to make at the start, as name:partitions:replicas[:cleanup policy],… (KAFKA_CREATE_TOPICS).",
    ),
    Option(
        "blumfeld.tls.check.dates",
        Type.BOOLEAN,
        True,
        "Whether a client refuses a server whose certificate has expired. False is for tests of what others do then.",
    ),
    Option(
        "blumfeld.oauth.token",
        Type.PASSWORD,
        None,
        "The bearer token with which a client logs in, or a broker at others; commands take $BLUMFELD_TOKEN.",
    ),
    Option(
        "blumfeld.create.users",
        Type.PASSWORD,
        None,
        "SCRAM users that a new cluster begins with, each in a line, as for `blumfeld format --add-scram`.",
    ),
    Option(
        "blumfeld.create.acls",
        Type.STRING,
        None,
        "Access control lists that a new cluster begins with: lines of `blumfeld acls > FILE`, without the header.",
    ),
    Option(
        "blumfeld.initial.controllers",
        Type.STRING,
        None,
        "The first voters of a new quorum, as id@host:port:directory-id,… (like `blumfeld format"
        " --initial-controllers`). Ignored once the node is formatted.",
    ),
    Option(
        "blumfeld.as.version",
        Type.STRING,
        None,
        "Offer clients only the API versions and features of this Apache Kafka release (--as-version).",
        OneOf(KAFKA_RELEASES),
    ),
    Option(
        "blumfeld.control.port",
        Type.INT,
        -1,
        "The loopback port by which tests control the broker: faults, clock, snapshots. 0: any free port; -1: off.",
        Between(0, 65_535, -1),
    ),
    Option(
        "blumfeld.metrics.port",
        Type.STRING,
        None,
        "Where Prometheus reads metrics: a port of loopback, or HOST:PORT; 0: any free one. Of several brokers that"
        " `blumfeld up` starts, each next one has the next port.",
    ),
)


def as_version_setting(release: str) -> str:
    """Return the setting for `--as-version`. A patch level is dropped: 3.9.1 serves the same APIs as 3.9."""
    return "blumfeld.as.version=" + ".".join(release.split(".")[:2])
