"""Options for the node's identity and roles, the metadata quorum and the controller."""

from __future__ import annotations

from blumfeld.config.values import Between, Dynamic, Members, Option, Type

_CLUSTER = Dynamic.CLUSTER_WIDE

OPTIONS = (
    Option("node.id", Type.INT, None, "The id of this node, which must be unique in the cluster.", Between(0)),
    Option("broker.id", Type.INT, -1, "The former name of node.id, used only if node.id is not set."),
    Option(
        "process.roles",
        Type.LIST,
        ["broker", "controller"],
        "The roles of this process: broker, controller or both.",
        Members(("broker", "controller"), can_be_empty=False),
    ),
    Option(
        "broker.rack",
        Type.STRING,
        None,
        "The rack of this broker. The replicas of a partition are spread across racks.",
    ),
    Option(
        "controller.quorum.voters",
        Type.LIST,
        [],
        "The voters of a static metadata quorum, as a comma-separated list of id@host:port.",
    ),
    Option(
        "controller.quorum.bootstrap.servers",
        Type.LIST,
        [],
        "The addresses used to discover the metadata quorum, as a comma-separated list of host:port.",
    ),
    Option(
        "controller.quorum.election.timeout.ms",
        Type.INT,
        1_000,
        "The time that a candidate for leader of the metadata quorum waits for votes before it starts a new election.",
        Between(0),
    ),
    Option(
        "controller.quorum.fetch.timeout.ms",
        Type.INT,
        2_000,
        "The time without a successful fetch after which a follower in the metadata quorum starts an election. The "
        "quorum leader resigns if a majority of the voters has not fetched within 1.5 times this timeout.",
        Between(0),
    ),
    Option(
        "controller.quorum.election.backoff.max.ms",
        Type.INT,
        1_000,
        "The maximum backoff after a failed leader election in the metadata quorum.",
        Between(0),
    ),
    Option(
        "controller.quorum.append.linger.ms",
        Type.INT,
        25,
        "The time that the leader of the metadata quorum accumulates records before writing them.",
        Between(0),
        effect=False,
    ),
    Option(
        "controller.quorum.request.timeout.ms",
        Type.INT,
        2_000,
        "The timeout for requests within the metadata quorum.",
        Between(0),
    ),
    Option(
        "controller.quorum.retry.backoff.ms",
        Type.INT,
        20,
        "The backoff before a failed request within the metadata quorum is retried.",
        Between(0),
    ),
    Option(
        "controller.quorum.fetch.max.bytes",
        Type.INT,
        1 << 20,
        "The maximum number of bytes in one fetch of the metadata log.",
        Between(1),
        effect=False,
    ),
    Option(
        "controller.quorum.fetch.snapshot.max.bytes",
        Type.INT,
        1 << 20,
        "The maximum number of bytes in one fetch of a metadata snapshot.",
        Between(1),
        effect=False,
    ),
    Option(
        "controller.quorum.auto.join.enable",
        Type.BOOLEAN,
        False,
        "Whether a controller automatically adds itself to the voters of the metadata quorum.",
    ),
    Option(
        "metadata.log.dir",
        Type.STRING,
        None,
        "The directory of the metadata log. If it is not set, the first directory in log.dirs is used.",
    ),
    Option(
        "metadata.log.segment.bytes",
        Type.INT,
        1 << 30,
        "The maximum size of a metadata log segment.",
        Between(8 << 20),
    ),
    Option(
        "metadata.log.segment.ms",
        Type.LONG,
        604_800_000,
        "The maximum time before a new metadata log segment is rolled.",
    ),
    Option(
        "metadata.max.retention.bytes",
        Type.LONG,
        100 << 20,
        "The combined size of the metadata log and snapshots above which old data is deleted; -1 means no limit.",
    ),
    Option(
        "metadata.max.retention.ms",
        Type.LONG,
        604_800_000,
        "The time that old metadata records and snapshots are kept; -1 means no limit.",
    ),
    Option(
        "metadata.log.max.record.bytes.between.snapshots",
        Type.LONG,
        20 << 20,
        "The number of bytes committed to the metadata log after which a new snapshot is written.",
        Between(1),
    ),
    Option(
        "metadata.log.max.snapshot.interval.ms",
        Type.LONG,
        3_600_000,
        "The time after which a new metadata snapshot is written if there are changes; 0 disables "
        "time-based snapshots.",
        Between(0),
    ),
    Option(
        "metadata.max.idle.interval.ms",
        Type.INT,
        500,
        "The interval at which an idle active controller writes no-op records; 0 disables them. A single node "
        "writes them only if this is set.",
        Between(0),
    ),
    Option(
        "broker.heartbeat.interval.ms",
        Type.INT,
        2_000,
        "The interval between a broker's heartbeats to the controller.",
    ),
    Option(
        "broker.session.timeout.ms",
        Type.INT,
        9_000,
        "The time without a heartbeat after which the controller fences a broker.",
    ),
    Option(
        "initial.broker.registration.timeout.ms",
        Type.INT,
        60_000,
        "The time that a starting broker tries to register with the controller before startup fails.",
    ),
    Option(
        "controlled.shutdown.enable",
        Type.BOOLEAN,
        True,
        "Whether a broker transfers its partition leadership before it shuts down.",
        effect=False,
    ),
    Option(
        "auto.leader.rebalance.enable",
        Type.BOOLEAN,
        True,
        "Whether the controller automatically moves leadership back to preferred replicas.",
    ),
    Option(
        "leader.imbalance.check.interval.seconds",
        Type.LONG,
        300,
        "The interval between the controller's checks for partitions that are not led by their preferred replica.",
        Between(1),
    ),
    Option(
        "unclean.leader.election.enable",
        Type.BOOLEAN,
        False,
        "Whether an out-of-sync replica may be elected leader as a last resort, which can lose records.",
        dynamic=_CLUSTER,
    ),
    Option(
        "auto.create.topics.enable",
        Type.BOOLEAN,
        True,
        "Whether a topic is created automatically when a client first requests its metadata.",
    ),
    Option("delete.topic.enable", Type.BOOLEAN, True, "Whether topics can be deleted."),
    Option("num.partitions", Type.INT, 1, "The default number of partitions for new topics.", Between(1)),
    Option(
        "default.replication.factor",
        Type.INT,
        1,
        "The default replication factor for new topics. If a profile (--profile) sets this property, the replication "
        "factor grows with the number of brokers, up to three.",
        Between(1),
    ),
    Option(
        "create.topic.policy.class.name",
        Type.CLASS,
        None,
        "A Java class that validates new topics. Startup fails if this is set, because the policy cannot be enforced.",
    ),
    Option(
        "alter.config.policy.class.name",
        Type.CLASS,
        None,
        "A Java class that validates config changes. Startup fails if this is set, because the policy "
        "cannot be enforced.",
    ),
    Option(
        "background.threads",
        Type.INT,
        10,
        "The number of threads for background tasks.",
        Between(1),
        _CLUSTER,
        effect=False,
    ),
    Option(
        "controller.socket.timeout.ms",
        Type.INT,
        30_000,
        "The socket timeout for requests from a broker to the controller.",
        effect=False,
    ),
    Option(
        "metric.reporters", Type.LIST, [], "The Java classes that report metrics.", Members(), _CLUSTER, effect=False
    ),
    Option(
        "authorizer.class.name",
        Type.STRING,
        "",
        "The authorizer. Set it to org.apache.kafka.metadata.authorizer.StandardAuthorizer to enforce "
        "ACLs. If it is not set, all operations are allowed.",
    ),
    Option(
        "config.providers",
        Type.LIST,
        [],
        "The names of the config providers that resolve ${name:[path:]key} in property values. Apache Kafka's env, "
        "file and directory providers are supported.",
        Members(),
    ),
    Option(
        "security.providers",
        Type.STRING,
        None,
        "Java security providers. Startup fails if this is set and a listener uses TLS or SASL.",
    ),
    Option("client.quota.callback.class", Type.CLASS, None, "A Java class that assigns quotas.", effect=False),
    Option(
        "telemetry.max.bytes",
        Type.INT,
        1 << 20,
        "The maximum size of the metrics that a client pushes in one request.",
        Between(1),
        effect=False,
    ),
)
