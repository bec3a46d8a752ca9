"""A node's own metrics, with the names that Prometheus' JMX exporter gives to Apache Kafka's metrics.

Most values are computed at scrape time; client traffic is counted by `broker/middleware/topic_metrics.py`. The metrics
of a role that the node lacks are 0, except the broker state, which is omitted. Cluster-wide values come from the active
controller and are 0 on other nodes, so that sums are correct.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.context import Broker
from blumfeld.broker.middleware.request_metrics import KINDS
from blumfeld.env import process
from blumfeld.metrics.lately import QUANTILES, Lately, quantiles_ms
from blumfeld.metrics.text import COUNTER, GAUGE, UNTYPED, family, labelled, single

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import BrokerRegistration
    from blumfeld.cluster.metadata.topics import TopicsImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.metrics.node import Node

BY_TOPIC: Final = (
    ("messagesin", "messages_in", "Records that clients wrote."),
    ("bytesin", "bytes_in", "Bytes of records that clients wrote."),
    ("bytesout", "bytes_out", "Bytes of records that clients read."),
    ("totalproducerequests", "produces", "Partitions that produce requests were about."),
    ("totalfetchrequests", "fetches", "Partitions that clients' fetches were answered about."),
    ("failedproducerequests", "failed_produces", "Those of them that failed in a way that nobody expects."),
    ("failedfetchrequests", "failed_fetches", "Those of them that failed in a way that nobody expects."),
)
"""The name part, the `Counts` attribute and the help text of each per-topic metric."""

BY_PARTITION: Final = (
    ("kafka_cluster_partition_underminisr", "1: led here, with fewer replicas in sync than min.insync.replicas."),
    ("kafka_cluster_partition_atminisr", "1: led here, with just as many replicas in sync as min.insync.replicas."),
    ("kafka_cluster_partition_underreplicated", "1: led here, and not all replicas are in sync."),
    ("kafka_cluster_partition_insyncreplicascount", "Replicas in sync, where it is led here."),
    ("kafka_cluster_partition_replicascount", "Replicas, where it is led here."),
    ("kafka_log_log_size", "Bytes of the log here."),
    ("kafka_log_log_logstartoffset", "The first offset of the log here."),
    ("kafka_log_log_logendoffset", "The offset after the last of the log here."),
)
Row: TypeAlias = tuple[str, int, int, int, int, int, int, int, int]
"""A partition's labels and one value for each entry of `BY_PARTITION`."""

ALWAYS_THERE: Final = ("Produce", "Fetch", "FetchConsumer", "FetchFollower")
"""The request types that are exported even before their first request, because dashboards query them."""
RATES_APART_S: Final = 30.0


class OwnMetrics:
    """The exporter of one node's own metrics."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._monotonic = node.member.env.clock.monotonic
        self._idle = Lately(RATES_APART_S, *node.began)
        self._quorum = Lately(RATES_APART_S, self._monotonic(), self._quorum_counters())

    def texts(self) -> Iterator[str]:
        """Yield the text of all metric families. An empty string marks a point at which the caller may yield."""
        yield from self._topics()
        yield from self._partitions()
        yield from self._requests()
        yield from self._controller()
        yield from self._raft()
        yield from self._process()

    # --- Topics and partitions ---

    def _topics(self) -> Iterator[str]:
        topics, others = self._node.meter.by_topic()
        for short, attribute, text in BY_TOPIC:
            name = f"kafka_server_brokertopicmetrics_{short}_total"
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
        yield single(f"{prefix}partitioncount", GAUGE, "Replicas here.", len(rows))
        yield single(f"{prefix}leadercount", GAUGE, "Partitions led here.", led)
        text = "Partitions led here of which not all replicas are in sync."
        yield single(f"{prefix}underreplicatedpartitions", GAUGE, text, under_replicated)
        text = "Partitions led here with fewer replicas in sync than min.insync.replicas."
        yield single(f"{prefix}underminisrpartitioncount", GAUGE, text, under_min)
        text = "Partitions led here with just as many replicas in sync as min.insync.replicas."
        yield single(f"{prefix}atminisrpartitioncount", GAUGE, text, at_min)
        members = member.replicas.membership if isinstance(member, Broker) else None
        text = "How often a partition led here came to have fewer replicas in sync."
        yield single(f"{prefix}isrshrinks_total", COUNTER, text, members.isr_shrinks if members else 0)
        text = "How often a partition led here came to have more replicas in sync."
        yield single(f"{prefix}isrexpands_total", COUNTER, text, members.isr_expands if members else 0)
        offline = len(self._node.logs.offline_directory_ids())
        text = "Log directories that met a disk error since the start."
        yield single("kafka_log_logmanager_offlinelogdirectorycount", GAUGE, text, offline)
        for place, (name, text) in enumerate(BY_PARTITION, 1):
            yield family(name, GAUGE, text)
            for row in rows:
                yield f"{name}{row[0]} {row[place]}\n"

    # --- Requests ---

    def _requests(self) -> Iterator[str]:
        requests = self._node.meter.requests
        by_version = requests.numbers()
        name = "kafka_network_requestmetrics_requests_total"
        yield family(name, COUNTER, "Requests.")
        totals = dict.fromkeys(ALWAYS_THERE, 0)
        for request, version, number in by_version:
            totals[request] = totals.get(request, 0) + number
            yield f"{name}{labelled(request=request, version=version)} {number}\n"
        now = self._monotonic()
        times = {}
        for request in totals:
            times[request] = quantiles_ms(requests.timed.get(request, ()), now)
            yield ""
        for place, kind in enumerate((*KINDS, "total")):
            name = f"kafka_network_requestmetrics_{kind}timems"
            yield family(name, GAUGE, f"How long requests took of late, in ms: {kind}.")
            for request, found in times.items():
                for quantile, value in zip(QUANTILES, found[place], strict=True):
                    yield f'{name}{{request="{request}",quantile="{quantile}"}} {value}\n'
            yield family(f"{name}_count", UNTYPED, "Requests.")
            for request, number in totals.items():
                yield f'{name}_count{{request="{request}"}} {number}\n'
        elapsed, (busy,) = self._idle.growth(now, (process.own_processor_s(),))
        idle = min(max(1 - busy / elapsed, 0.0), 1.0) if elapsed > 0 else 1.0
        text = "The part of its time in which the event loop had nothing to do: 0 to 1."
        yield single("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent", GAUGE, text, round(idle, 4))
        yield single("kafka_network_socketserver_networkprocessoravgidle_percent", GAUGE, text, round(idle, 4))
        name = "kafka_server_socket_server_metrics_connection_count"
        yield family(name, GAUGE, "Connections that are open.")
        for listener in self._node.listeners():
            yield f"{name}{labelled(listener=listener.name, networkProcessor=0)} {listener.connections}\n"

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
            ("activecontrollercount", "1 on the active controller.", int(is_active)),
            ("offlinepartitionscount", "Partitions without a leader.", offline),
            ("preferredreplicaimbalancecount", "Partitions that another replica leads than the first.", imbalanced),
            ("globaltopiccount", "Topics.", len(topics)),
            ("globalpartitioncount", "Partitions.", partitions),
            ("activebrokercount", "Brokers that serve.", len(brokers) - fenced),
            ("fencedbrokercount", "Brokers that are registered, and not heard of.", fenced),
        ):
            yield single(f"kafka_controller_kafkacontroller_{name}", GAUGE, f"{text} 0 on other nodes.", value)
        text = "How often a replica that was not in sync came to lead, by this controller's decision."
        name = "kafka_controller_controllerstats_uncleanleaderelections_total"
        yield single(name, COUNTER, text, node.unclean_elections.number)
        if isinstance(node.member, Broker):
            state = _broker_state(image.cluster.brokers.get(node.member.node_id))
            text = "1: starting, 2: fenced, 3: running, 6: about to stop."
            yield single("kafka_server_kafkaserver_brokerstate", GAUGE, text, state)

    def _quorum_counters(self) -> tuple[float, ...]:
        raft = self._node.raft
        return raft.log_end_offset, raft.commits, raft.commits_s

    def _raft(self) -> Iterator[str]:
        raft = self._node.raft
        elapsed, (records, commits, seconds) = self._quorum.growth(self._monotonic(), self._quorum_counters())
        rate = round(records / elapsed, 3) if elapsed > 0 else 0.0
        leads = raft.state == "leader"
        known = (
            ("current_leader", "Who leads the metadata quorum; -1: not known.", _or_none(raft.leader_id)),
            ("current_epoch", "The quorum's epoch.", raft.leader_and_epoch.epoch),
            ("current_vote", "For whom this node voted in it; -1: for nobody.", _or_none(raft.vote)),
            ("high_watermark", "Up to where the metadata log is committed, as far as known here.", raft.high_watermark),
            ("log_end_offset", "The offset after the last of the metadata log here.", raft.log_end_offset),
            ("append_records_rate", "Records a second appended here of late, as the leader.", rate if leads else 0.0),
            ("fetch_records_rate", "Records a second fetched from the leader of late.", 0.0 if leads else rate),
            (
                "commit_latency_avg",
                "How long appends took of late to be committed, in ms, where this node leads.",
                round(seconds * 1000 / commits, 3) if commits else 0.0,
            ),
        )
        for prefix in ("kafka_server_raftmetrics", "kafka_server_raft_metrics"):
            for name, text, value in known:
                yield single(f"{prefix}_{name}", GAUGE, text, value)
            yield family(f"{prefix}_current_state", GAUGE, "What this node is in the quorum.")
            yield f"{prefix}_current_state{labelled(current_state=raft.state, state=raft.state)} 1\n"

    # --- The process ---

    def _process(self) -> Iterator[str]:
        seconds = round(process.processor_s(), 3)
        yield single("process_cpu_seconds_total", COUNTER, "Processor time of all threads.", seconds)
        values: Iterable[tuple[str, str, int | None]] = (
            ("resident_memory_bytes", "Memory in use.", process.resident_bytes()),
            ("open_fds", "Open files and connections.", process.open_files()),
            ("max_fds", "How many there may be.", process.most_open_files()),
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
    leadership = partition.leadership
    in_sync = len(leadership.isr.committed)
    replicas = len(registration.replicas) - len(registration.adding_replicas)
    least = min(leadership.min_in_sync, len(leadership.followers) + 1)
    return labels, int(in_sync < least), int(in_sync == least), int(in_sync < replicas), in_sync, replicas, *offsets


def _broker_state(registration: BrokerRegistration | None) -> int:
    if registration is None:
        return 1
    if registration.fenced:
        return 2
    return 6 if registration.in_controlled_shutdown else 3


def _or_none(node_id: int | None) -> int:
    return -1 if node_id is None else node_id
