"""A node's own metrics, with the names that Prometheus' JMX exporter gives to Apache Kafka's metrics.

Most values are computed at scrape time; client traffic is counted by `broker/middleware/topic_metrics.py`. If the node
lacks the broker or controller role, the metrics of that role are 0, except that the broker state metric is omitted.
Cluster-wide values come from the active controller and are 0 on other nodes, so that sums are correct.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.context import Broker
from blumfeld.broker.middleware.request_metrics import PHASES
from blumfeld.env import process
from blumfeld.metrics.text import COUNTER, GAUGE, UNTYPED, family, format_labels, single
from blumfeld.metrics.windowed import QUANTILES, CounterWindow, quantiles_ms

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import BrokerRegistration
    from blumfeld.cluster.metadata.topics import TopicsImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.metrics.node import Node

BY_TOPIC: Final = (
    ("messagesin", "messages_in", "Number of records produced by clients."),
    ("bytesin", "bytes_in", "Total size in bytes of the records produced by clients."),
    ("bytesout", "bytes_out", "Total size in bytes of the records fetched by clients."),
    ("totalproducerequests", "produces", "Number of produce requests. A request for N partitions counts N times."),
    ("totalfetchrequests", "fetches", "Number of client fetch responses. A response with N partitions counts N times."),
    (
        "failedproducerequests",
        "failed_produces",
        "Number of partition-level errors in produce responses, except routine errors such as NOT_LEADER_OR_FOLLOWER.",
    ),
    (
        "failedfetchrequests",
        "failed_fetches",
        "Number of partition-level errors in fetch responses, except routine errors such as NOT_LEADER_OR_FOLLOWER.",
    ),
)
"""The per-topic metrics, as (part of the metric name, `Counts` attribute, help text) tuples."""

BY_SHARE_GROUP: Final = (
    ("recordcount_count", UNTYPED, "records", "Number of records written to the share group's dead letter queue."),
    ("totalproducerequests_total", COUNTER, "produces", "Number of produce requests to the dead letter queue."),
    (
        "failedproducerequests_total",
        COUNTER,
        "failures",
        "Number of times that records were archived without reaching the dead letter queue.",
    ),
)
"""The dead letter queue metrics, as (end of the metric name, type, `Counts` attribute, help text) tuples."""

BY_PARTITION: Final = (
    (
        "kafka_cluster_partition_underminisr",
        "1 if this broker leads the partition and its ISR is smaller than min.insync.replicas.",
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if this broker leads the partition and its ISR size equals min.insync.replicas.",
    ),
    ("kafka_cluster_partition_underreplicated", "1 if the partition is under-replicated and this broker leads it."),
    (
        "kafka_cluster_partition_insyncreplicascount",
        "Number of in-sync replicas if this broker leads the partition, otherwise 0.",
    ),
    ("kafka_cluster_partition_replicascount", "Number of replicas if this broker leads the partition, otherwise 0."),
    ("kafka_log_log_size", "Size in bytes of the partition's log on this broker."),
    ("kafka_log_log_logstartoffset", "Log start offset of the partition on this broker."),
    ("kafka_log_log_logendoffset", "Log end offset of the partition on this broker."),
)
Row: TypeAlias = tuple[str, int, int, int, int, int, int, int, int]
"""A partition's labels and one value for each entry of `BY_PARTITION`."""

ALWAYS_EXPORTED: Final = ("Produce", "Fetch", "FetchConsumer", "FetchFollower")
"""The request types that are exported even before their first request, because dashboards query them."""
RATE_WINDOW_S: Final = 30.0


class NodeMetrics:
    """The exporter of one node's own metrics."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._monotonic = node.member.env.clock.monotonic
        self._idle = CounterWindow(RATE_WINDOW_S, *node.startup_sample)
        self._quorum = CounterWindow(RATE_WINDOW_S, self._monotonic(), self._quorum_counters())

    def texts(self) -> Iterator[str]:
        """Yield the node's metrics in Prometheus' text format.

        An empty string marks a point at which the caller may let other tasks run.
        """
        yield from self._topics()
        yield from self._partitions()
        yield from self._dead_letter_queues()
        yield from self._requests()
        yield from self._controller()
        yield from self._raft()
        yield from self._process()

    # --- Topics and partitions ---

    def _topics(self) -> Iterator[str]:
        topics, others = self._node.meter.by_topic()
        for name_part, attribute, text in BY_TOPIC:
            name = f"kafka_server_brokertopicmetrics_{name_part}_total"
            yield family(name, COUNTER, text)
            total = getattr(others, attribute)
            for topic, counts in topics:
                value = getattr(counts, attribute)
                total += value
                yield f'{name}{{topic="{topic}"}} {value}\n'
            yield f"{name} {total}\n"

    def _partitions(self) -> Iterator[str]:
        member = self._node.member
        rows: list[Row] = []
        led = 0
        if isinstance(member, Broker):
            topics = member.image.topics
            for partition in list(member.replicas.all()):
                led += partition.is_leader
                rows.append(_row(partition, topics))
                yield ""
        under_min, at_min, under_replicated = sum(r[1] for r in rows), sum(r[2] for r in rows), sum(r[3] for r in rows)
        prefix = "kafka_server_replicamanager_"
        yield single(f"{prefix}partitioncount", GAUGE, "Number of replicas on this broker.", len(rows))
        yield single(f"{prefix}leadercount", GAUGE, "Number of partitions that this broker leads.", led)
        text = "Number of under-replicated partitions that this broker leads."
        yield single(f"{prefix}underreplicatedpartitions", GAUGE, text, under_replicated)
        text = "Number of partitions led by this broker whose ISR is smaller than min.insync.replicas."
        yield single(f"{prefix}underminisrpartitioncount", GAUGE, text, under_min)
        text = "Number of partitions led by this broker whose ISR size equals min.insync.replicas."
        yield single(f"{prefix}atminisrpartitioncount", GAUGE, text, at_min)
        members = member.replicas.membership if isinstance(member, Broker) else None
        text = "Number of ISR shrinks of partitions that this broker leads."
        yield single(f"{prefix}isrshrinks_total", COUNTER, text, members.isr_shrinks if members else 0)
        text = "Number of ISR expansions of partitions that this broker leads."
        yield single(f"{prefix}isrexpands_total", COUNTER, text, members.isr_expands if members else 0)
        offline = len(self._node.logs.offline_directory_ids())
        text = "Number of log directories that are offline after a disk error."
        yield single("kafka_log_logmanager_offlinelogdirectorycount", GAUGE, text, offline)
        for column, (name, text) in enumerate(BY_PARTITION, 1):
            yield family(name, GAUGE, text)
            for row in rows:
                yield f"{name}{row[0]} {row[column]}\n"

    def _dead_letter_queues(self) -> Iterator[str]:
        member = self._node.member
        shares = member.shares if isinstance(member, Broker) else None
        groups = [] if shares is None else list(shares.dead_letter_counts.items())
        for name_end, kind, attribute, text in BY_SHARE_GROUP:
            name = f"kafka_server_sharegroupmetrics_deadletterqueue{name_end}"
            yield family(name, kind, text)
            for group_id, counts in groups:
                yield f"{name}{format_labels(group=group_id)} {getattr(counts, attribute)}\n"

    # --- Requests ---

    def _requests(self) -> Iterator[str]:
        requests = self._node.meter.requests
        by_version = requests.numbers()
        name = "kafka_network_requestmetrics_requests_total"
        yield family(name, COUNTER, "Number of requests.")
        totals = dict.fromkeys(ALWAYS_EXPORTED, 0)
        for request, version, number in by_version:
            totals[request] = totals.get(request, 0) + number
            yield f"{name}{format_labels(request=request, version=version)} {number}\n"
        now = self._monotonic()
        times = {}
        for request in totals:
            times[request] = quantiles_ms(requests.timed.get(request, ()), now)
            yield ""
        for column, kind in enumerate((*PHASES, "total")):
            name = f"kafka_network_requestmetrics_{kind}timems"
            yield family(name, GAUGE, f"Percentiles of the {kind} time of recent requests, in milliseconds.")
            for request, found in times.items():
                for quantile, value in zip(QUANTILES, found[column], strict=True):
                    yield f'{name}{{request="{request}",quantile="{quantile}"}} {value}\n'
            yield family(f"{name}_count", UNTYPED, "Number of requests.")
            for request, number in totals.items():
                yield f'{name}_count{{request="{request}"}} {number}\n'
        elapsed, (busy,) = self._idle.growth(now, (process.thread_cpu_s(),))
        idle = min(max(1 - busy / elapsed, 0.0), 1.0) if elapsed > 0 else 1.0
        text = "Fraction of time that the event loop was idle, from 0 to 1."
        yield single("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent", GAUGE, text, round(idle, 4))
        yield single("kafka_network_socketserver_networkprocessoravgidle_percent", GAUGE, text, round(idle, 4))
        name = "kafka_server_socket_server_metrics_connection_count"
        yield family(name, GAUGE, "Number of open connections.")
        for listener in self._node.listeners():
            yield f"{name}{format_labels(listener=listener.name, networkProcessor=0)} {listener.connections}\n"

    # --- Controller and Raft ---

    def _controller(self) -> Iterator[str]:
        node = self._node
        is_active = node.controller is not None and node.controller.is_active
        image = node.member.image
        topics = image.topics.by_id if is_active else {}
        partitions = offline = imbalanced = 0
        for topic in topics.values():
            for partition in topic.partitions.values():
                partitions += 1
                offline += not partition.has_leader
                imbalanced += not partition.has_preferred_leader
                yield ""
        brokers = image.cluster.brokers.values() if is_active else ()
        fenced = sum(broker.fenced for broker in brokers)
        for name, text, value in (
            ("activecontrollercount", "1 if this node is the active controller.", int(is_active)),
            ("offlinepartitionscount", "Number of partitions without a leader.", offline),
            ("preferredreplicaimbalancecount", "Number of partitions not led by their preferred replica.", imbalanced),
            ("globaltopiccount", "Number of topics.", len(topics)),
            ("globalpartitioncount", "Number of partitions.", partitions),
            ("activebrokercount", "Number of unfenced brokers.", len(brokers) - fenced),
            ("fencedbrokercount", "Number of fenced brokers.", fenced),
        ):
            yield single(
                f"kafka_controller_kafkacontroller_{name}",
                GAUGE,
                f"{text} Nodes other than the active controller report 0.",
                value,
            )
        text = "Number of unclean leader elections performed by this controller."
        name = "kafka_controller_controllerstats_uncleanleaderelections_total"
        yield single(name, COUNTER, text, node.unclean_elections.count)
        if isinstance(node.member, Broker):
            state = _broker_state(image.cluster.brokers.get(node.member.node_id))
            text = "Broker state: 1 = starting, 2 = fenced, 3 = running, 6 = in controlled shutdown."
            yield single("kafka_server_kafkaserver_brokerstate", GAUGE, text, state)

    def _quorum_counters(self) -> tuple[float, ...]:
        raft = self._node.raft
        return raft.log_end_offset, raft.commits, raft.commits_s

    def _raft(self) -> Iterator[str]:
        raft = self._node.raft
        elapsed, (records, commits, seconds) = self._quorum.growth(self._monotonic(), self._quorum_counters())
        rate = round(records / elapsed, 3) if elapsed > 0 else 0.0
        is_leader = raft.state == "leader"
        known = (
            ("current_leader", "Node ID of the metadata quorum's leader, or -1 if unknown.", _or_none(raft.leader_id)),
            ("current_epoch", "Current epoch of the metadata quorum.", raft.leader_and_epoch.epoch),
            ("current_vote", "Node ID that this node voted for in the current epoch, or -1.", _or_none(raft.vote)),
            ("high_watermark", "High watermark of the metadata log on this node.", raft.high_watermark),
            ("log_end_offset", "Log end offset of the metadata log on this node.", raft.log_end_offset),
            (
                "append_records_rate",
                "Number of metadata records that this node appends per second as the quorum leader.",
                rate if is_leader else 0.0,
            ),
            (
                "fetch_records_rate",
                "Number of metadata records that this node fetches per second from the quorum leader.",
                0.0 if is_leader else rate,
            ),
            (
                "commit_latency_avg",
                "Average commit latency of recent metadata log appends on the quorum leader, in milliseconds.",
                round(seconds * 1000 / commits, 3) if commits else 0.0,
            ),
        )
        for prefix in ("kafka_server_raftmetrics", "kafka_server_raft_metrics"):
            for name, text, value in known:
                yield single(f"{prefix}_{name}", GAUGE, text, value)
            yield family(f"{prefix}_current_state", GAUGE, "Role of this node in the metadata quorum.")
            yield f"{prefix}_current_state{format_labels(current_state=raft.state, state=raft.state)} 1\n"

    # --- The process ---

    def _process(self) -> Iterator[str]:
        seconds = round(process.process_cpu_s(), 3)
        yield single("process_cpu_seconds_total", COUNTER, "Total CPU time of the process, in seconds.", seconds)
        values: Iterable[tuple[str, str, int | None]] = (
            ("resident_memory_bytes", "Resident memory size in bytes.", process.resident_bytes()),
            ("open_fds", "Number of open file descriptors.", process.open_files()),
            ("max_fds", "Maximum number of open file descriptors.", process.max_open_files()),
        )
        for name, text, value in values:
            if value is not None:
                yield single(f"process_{name}", GAUGE, text, value)


def _row(partition: Partition, topics: TopicsImage) -> Row:
    labels, log = f'{{topic="{partition.topic}",partition="{partition.index}"}}', partition.log
    offsets = log.size, log.log_start_offset, log.log_end_offset
    registration = topics.partition(partition.topic_id, partition.index)
    if not partition.is_leader or registration is None:
        return labels, 0, 0, 0, 0, 0, *offsets
    leadership = partition.leader_state
    in_sync = len(leadership.isr.committed)
    replicas = len(registration.replicas) - len(registration.adding_replicas)
    min_isr = min(leadership.min_in_sync, len(leadership.followers) + 1)
    return labels, int(in_sync < min_isr), int(in_sync == min_isr), int(in_sync < replicas), in_sync, replicas, *offsets


def _broker_state(registration: BrokerRegistration | None) -> int:
    if registration is None:
        return 1
    if registration.fenced:
        return 2
    return 6 if registration.in_controlled_shutdown else 3


def _or_none(node_id: int | None) -> int:
    return -1 if node_id is None else node_id
