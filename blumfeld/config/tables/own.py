"""Blumfeld-specific options, whose names all begin with `blumfeld.`."""

from __future__ import annotations

from blumfeld.config.values import Between, OneOf, Option, Type

PREFIX = "blumfeld."
KAFKA_RELEASES = (*(f"3.{minor}" for minor in range(10)), *(f"4.{minor}" for minor in range(5)))

OPTIONS = (
    Option(
        "blumfeld.memory.max.bytes",
        Type.LONG,
        1 << 30,
        "The maximum amount of data that a broker without a data directory keeps in memory. Further "
        "appends are rejected; -1 means no limit. The default is lowered, with a warning, if it does not fit into the "
        "process's rlimits or cgroup.",
        Between(1, also=-1),
    ),
    Option(
        "blumfeld.stray.retention.bytes",
        Type.LONG,
        1 << 30,
        "The size limit of the stray logs that expire, per log directory. The oldest one is deleted when the newer "
        "ones reach this size. With 0, they are deleted at once. Permanent stray logs are not affected.",
        Between(0),
    ),
    Option(
        "blumfeld.stray.skip.partitions",
        Type.LIST,
        [],
        "The partitions, such as orders-0, whose replica continues without a permanent stray log that does not fit on "
        "the disk. The records of that stray log are lost. Any other replica stays offline until there is room. "
        "With __cluster_metadata-0, a sole voter truncates its metadata log without a backup that does not fit.",
    ),
    Option(
        "blumfeld.max.open.files",
        Type.INT,
        16_384,
        "The maximum number of segment files that a broker keeps open. The least recently used files are closed first.",
        Between(64),
    ),
    Option(
        "blumfeld.max.decompressed.bytes",
        Type.INT,
        64 << 20,
        "The maximum size of a compressed batch after the broker decompresses it. If it is not set, the limit is the "
        "topic's max.message.bytes, but at least 64 MiB and at most 256 MiB.",
        Between(1 << 20),
    ),
    Option(
        "blumfeld.validate.records",
        Type.BOOLEAN,
        True,
        "Whether a leader checks every record of a produced batch, as Apache Kafka does. If false, the leader trusts "
        "the batch header, so a malformed batch can block consumers. Records are always checked if the topic is "
        "compacted or the batch is recompressed.",
    ),
    Option(
        "blumfeld.create.topics",
        Type.LIST,
        [],
        "The topics to create at startup, as a comma-separated list of name:partitions:replicas[:cleanup "
        "policy] (KAFKA_CREATE_TOPICS).",
    ),
    Option(
        "blumfeld.tls.check.dates",
        Type.BOOLEAN,
        True,
        "Whether Blumfeld rejects an expired server certificate on its outgoing TLS connections. Disable this check "
        "only in tests that deliberately give a broker an expired certificate, so that other brokers and the test "
        "fixtures can still connect to that broker.",
    ),
    Option(
        "blumfeld.oauth.token",
        Type.PASSWORD,
        None,
        "The bearer token with which a client or broker authenticates. Commands also read it from $BLUMFELD_TOKEN.",
    ),
    Option(
        "blumfeld.create.users",
        Type.PASSWORD,
        None,
        "The initial SCRAM users of a new cluster, one per line, in the syntax of `blumfeld format --add-scram`.",
    ),
    Option(
        "blumfeld.create.acls",
        Type.STRING,
        None,
        "The initial ACLs of a new cluster, in the output format of `blumfeld acls > FILE` without the header line.",
    ),
    Option(
        "blumfeld.initial.controllers",
        Type.STRING,
        None,
        "The initial voters of a new metadata quorum, as a comma-separated list of id@host:port:directory-id (like "
        "`blumfeld format --initial-controllers`). This property is ignored once the node's storage is formatted.",
    ),
    Option(
        "blumfeld.as.version",
        Type.STRING,
        None,
        "The Apache Kafka release whose API versions and features are offered to clients (--as-version).",
        OneOf(KAFKA_RELEASES),
    ),
    Option(
        "blumfeld.control.port",
        Type.INT,
        -1,
        "The loopback port of the control API, which tests use to inject faults, control the broker's clock, and "
        "save and restore snapshots. 0 selects a free port, and -1 disables the API.",
        Between(0, 65_535, -1),
    ),
    Option(
        "blumfeld.metrics.port",
        Type.STRING,
        None,
        "The Prometheus metrics endpoint, as a loopback port or HOST:PORT; 0 selects a free port. When "
        "`blumfeld up` starts several brokers, they use consecutive ports.",
    ),
    Option(
        "blumfeld.registry.url",
        Type.STRING,
        None,
        "The URL at which `blumfeld` commands find the cluster's schema registry. The host 0.0.0.0 stands for the "
        "broker's advertised host. `blumfeld up --registry` supplies a default; set it if a container maps the "
        "registry to another port.",
    ),
)


def as_version_setting(release: str) -> str:
    """Convert the Kafka release given with `--as-version` to a `blumfeld.as.version=...` setting.

    The patch version is dropped, because 3.9.1 serves the same APIs as 3.9.
    """
    return "blumfeld.as.version=" + ".".join(release.split(".")[:2])
