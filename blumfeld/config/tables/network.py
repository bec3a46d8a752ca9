"""Options for listeners, connections and requests."""

from __future__ import annotations

from blumfeld.config.values import Between, Dynamic, Members, OneOf, Option, Type

_CLUSTER = Dynamic.CLUSTER_WIDE
_PER_BROKER = Dynamic.PER_BROKER
_MAX_INT = (1 << 31) - 1
_PROTOCOLS = OneOf(("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"))

OPTIONS = (
    Option(
        "listeners",
        Type.LIST,
        ["PLAINTEXT://:9092"],
        "The addresses to listen on, as NAME://host:port. A listener with an empty host binds all interfaces and "
        "advertises this machine's host name to other nodes. Port 0 selects a free port.",
        Members(can_be_empty=False),
        dynamic=_PER_BROKER,
    ),
    Option(
        "advertised.listeners",
        Type.LIST,
        None,
        "The addresses that the broker advertises to clients. If this property is not set, a broker advertises the "
        "address that each client used to connect to it. Port 0 stands for the port that the listener is bound to.",
        Members(can_be_empty=False),
    ),
    Option(
        "listener.security.protocol.map",
        Type.STRING,
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "The security protocol of each listener, as a comma-separated list of NAME:PROTOCOL.",
        dynamic=_PER_BROKER,
    ),
    Option(
        "inter.broker.listener.name",
        Type.STRING,
        None,
        "The listener that brokers use to connect to each other. If it is not set, "
        "security.inter.broker.protocol selects the listener.",
    ),
    Option(
        "security.inter.broker.protocol",
        Type.STRING,
        "PLAINTEXT",
        "The security protocol between brokers, used if inter.broker.listener.name is not set.",
        _PROTOCOLS,
    ),
    Option(
        "controller.listener.names",
        Type.LIST,
        [],
        "The names of the controller's listeners, which are never advertised to clients.",
        Members(),
    ),
    Option(
        "early.start.listeners",
        Type.LIST,
        None,
        "The listeners that start accepting requests before the broker is fully started.",
        Members(),
        effect=False,
    ),
    Option(
        "max.connections",
        Type.INT,
        _MAX_INT,
        "The maximum number of open connections to the broker. Additional connections are closed immediately.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "max.connections.per.ip",
        Type.INT,
        _MAX_INT,
        "The maximum number of open connections from one IP address.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "max.connections.per.ip.overrides",
        Type.STRING,
        "",
        "Per-address overrides of max.connections.per.ip, as a comma-separated list of address:count.",
        dynamic=_CLUSTER,
    ),
    Option(
        "max.connection.creation.rate",
        Type.INT,
        _MAX_INT,
        "The maximum number of new connections per second. Additional connections are delayed.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "connections.max.idle.ms",
        Type.LONG,
        600_000,
        "The time without a request after which a connection is closed.",
    ),
    Option(
        "connection.failed.authentication.delay.ms",
        Type.INT,
        100,
        "The delay before the broker reports a failed authentication and closes the connection.",
        Between(0),
    ),
    Option(
        "socket.request.max.bytes",
        Type.INT,
        100 << 20,
        "The maximum size of a request. If a client announces a larger request, the broker closes the connection "
        "without reading the request.",
        Between(1),
    ),
    Option(
        "queued.max.requests",
        Type.INT,
        500,
        "The number of queued requests at which the broker stops reading new ones.",
        Between(1),
        effect=False,
    ),
    Option(
        "queued.max.request.bytes",
        Type.LONG,
        -1,
        "The total size of in-progress requests at which the broker stops reading new ones; -1 means no limit.",
    ),
    Option(
        "socket.listen.backlog.size",
        Type.INT,
        50,
        "The maximum number of pending connections in a listener's backlog. If it is not set, Blumfeld uses 1024 "
        "instead of Apache Kafka's default.",
        Between(1),
    ),
    Option(
        "socket.send.buffer.bytes",
        Type.INT,
        100 << 10,
        "The size of a socket's send buffer; -1 uses the operating system's default.",
        effect=False,
    ),
    Option(
        "socket.receive.buffer.bytes",
        Type.INT,
        100 << 10,
        "The size of a TLS socket's receive buffer; -1 uses the operating system's default. Sockets without TLS "
        "always use that default.",
    ),
    Option(
        "socket.connection.setup.timeout.ms",
        Type.LONG,
        10_000,
        "The timeout for establishing a connection to another node.",
        effect=False,
    ),
    Option(
        "socket.connection.setup.timeout.max.ms",
        Type.LONG,
        30_000,
        "The upper limit of the connection setup timeout. That timeout grows after each failed attempt.",
        effect=False,
    ),
    Option("request.timeout.ms", Type.INT, 30_000, "The timeout for requests to other nodes."),
    Option(
        "num.network.threads",
        Type.INT,
        3,
        "The number of network threads. Blumfeld uses one event loop instead.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "num.io.threads",
        Type.INT,
        8,
        "The number of request handler threads. Blumfeld uses one event loop instead.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "max.incremental.fetch.session.cache.slots",
        Type.INT,
        1_000,
        "The maximum number of incremental fetch sessions that a broker caches (KIP-227).",
        Between(0),
    ),
    Option(
        "fetch.max.bytes",
        Type.INT,
        55 << 20,
        "The maximum number of record bytes in one Fetch response.",
        Between(1024),
    ),
    Option(
        "max.request.partition.size.limit",
        Type.INT,
        2_000,
        "The maximum number of partitions in one DescribeTopicPartitions response.",
        Between(1),
    ),
    Option(
        "fetch.purgatory.purge.interval.requests",
        Type.INT,
        1_000,
        "The purge interval of the fetch purgatory. Blumfeld removes completed requests immediately.",
        effect=False,
    ),
    Option(
        "producer.purgatory.purge.interval.requests",
        Type.INT,
        1_000,
        "The purge interval of the produce purgatory. Blumfeld removes completed requests immediately.",
        effect=False,
    ),
    Option(
        "delete.records.purgatory.purge.interval.requests",
        Type.INT,
        1,
        "The purge interval of the DeleteRecords purgatory. Blumfeld removes completed requests immediately.",
        effect=False,
    ),
)
