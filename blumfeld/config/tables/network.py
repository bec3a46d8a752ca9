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
        "Addresses to listen on, as NAME://host:port. An empty host is every interface, port 0 any free port. Other "
        "nodes are told an empty host as this host's name.",
        Members(can_be_none=False),
        dynamic=_PER_BROKER,
    ),
    Option(
        "advertised.listeners",
        Type.LIST,
        None,
        "Addresses that clients are told to connect to. Without it a broker names itself by the address that "
        "the client dialled.",
        Members(can_be_none=False),
    ),
    Option(
        "listener.security.protocol.map",
        Type.STRING,
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "The security protocol of each listener name, as NAME:PROTOCOL,…",
        dynamic=_PER_BROKER,
    ),
    Option(
        "inter.broker.listener.name",
        Type.STRING,
        None,
        "The listener by which brokers reach each other; without it, the one of security.inter.broker.protocol.",
    ),
    Option(
        "security.inter.broker.protocol",
        Type.STRING,
        "PLAINTEXT",
        "The security protocol between brokers where inter.broker.listener.name is not set.",
        _PROTOCOLS,
    ),
    Option(
        "controller.listener.names",
        Type.LIST,
        [],
        "The listeners that belong to the controller; clients are never sent there.",
        Members(),
    ),
    Option(
        "early.start.listeners",
        Type.LIST,
        None,
        "Listeners to open before the broker may serve.",
        Members(),
        effect=False,
    ),
    Option(
        "max.connections",
        Type.INT,
        _MAX_INT,
        "How many connections a broker takes at once; further ones are closed at once.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "max.connections.per.ip",
        Type.INT,
        _MAX_INT,
        "How many connections a broker takes at once from one address.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "max.connections.per.ip.overrides",
        Type.STRING,
        "",
        "Exceptions from max.connections.per.ip, as address:count,…",
        dynamic=_CLUSTER,
    ),
    Option(
        "max.connection.creation.rate",
        Type.INT,
        _MAX_INT,
        "How many new connections a broker takes in a second; further ones wait.",
        Between(0),
        _CLUSTER,
    ),
    Option(
        "connections.max.idle.ms",
        Type.LONG,
        600_000,
        "A connection without a request for this long is closed.",
    ),
    Option(
        "connection.failed.authentication.delay.ms",
        Type.INT,
        100,
        "How long a client waits for the answer to a login that failed, and for the end of its connection.",
        Between(0),
    ),
    Option(
        "socket.request.max.bytes",
        Type.INT,
        100 << 20,
        "The largest request; a connection that announces a larger one is closed before it is read.",
        Between(1),
    ),
    Option(
        "queued.max.requests",
        Type.INT,
        500,
        "How many requests of all connections may wait before no more are read.",
        Between(1),
        effect=False,
    ),
    Option(
        "queued.max.request.bytes",
        Type.LONG,
        -1,
        "How many bytes of requests may be in progress before no more are read; -1: no bound.",
    ),
    Option(
        "socket.listen.backlog.size",
        Type.INT,
        50,
        "How many connections the system may hold that are not accepted yet; 1024 where nothing is said.",
        Between(1),
    ),
    Option(
        "socket.send.buffer.bytes",
        Type.INT,
        100 << 10,
        "The size of a socket's send buffer; -1: the system's choice.",
        effect=False,
    ),
    Option(
        "socket.receive.buffer.bytes",
        Type.INT,
        100 << 10,
        "The size of a socket's receive buffer, with TLS; -1: the system's choice, as without TLS.",
    ),
    Option(
        "socket.connection.setup.timeout.ms",
        Type.LONG,
        10_000,
        "How long connecting to another node may take.",
        effect=False,
    ),
    Option(
        "socket.connection.setup.timeout.max.ms",
        Type.LONG,
        30_000,
        "The bound to which failed attempts raise the time for connecting to another node.",
        effect=False,
    ),
    Option("request.timeout.ms", Type.INT, 30_000, "How long another node may take to answer a request."),
    Option(
        "num.network.threads",
        Type.INT,
        3,
        "Threads that read and write sockets. Here one event loop does.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "num.io.threads",
        Type.INT,
        8,
        "Threads that handle requests. Here one event loop does.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "max.incremental.fetch.session.cache.slots",
        Type.INT,
        1_000,
        "How many incremental fetch sessions a broker keeps (KIP-227).",
        Between(0),
    ),
    Option("fetch.max.bytes", Type.INT, 55 << 20, "The most records in one Fetch response.", Between(1024)),
    Option(
        "max.request.partition.size.limit",
        Type.INT,
        2_000,
        "The most partitions in one DescribeTopicPartitions response.",
        Between(1),
    ),
    Option(
        "fetch.purgatory.purge.interval.requests",
        Type.INT,
        1_000,
        "How often completed waiting fetches are cleared away. Here they are at once.",
        effect=False,
    ),
    Option(
        "producer.purgatory.purge.interval.requests",
        Type.INT,
        1_000,
        "How often completed waiting produces are cleared away. Here they are at once.",
        effect=False,
    ),
    Option(
        "delete.records.purgatory.purge.interval.requests",
        Type.INT,
        1,
        "How often completed waiting deletions are cleared away. Here they are at once.",
        effect=False,
    ),
)
