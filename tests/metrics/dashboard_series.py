"""Selectors for the series that popular dashboards and alerts query, without the labels that a scrape job adds.

The series names come from Strimzi's Grafana and Prometheus examples, Grafana's kafka-observ-lib, the kafka_exporter
dashboard (7589) and awesome-prometheus-alerts; none of their text is copied. Panels about the JVM, containers and
individual network channels are omitted.
"""

from __future__ import annotations

_TIMES = [
    f'kafka_network_requestmetrics_{kind}timems{{quantile="0.75",request="{request}"}}'
    for kind in ("requestqueue", "local", "remote", "responsequeue", "responsesend", "total")
    for request in ("Fetch", "FetchFollower", "Produce")
]

EVERY_NODE = {
    "Strimzi: Kafka": [
        "kafka_server_replicamanager_leadercount",
        "kafka_server_replicamanager_partitioncount",
        "kafka_server_replicamanager_underreplicatedpartitions",
        "kafka_controller_kafkacontroller_activecontrollercount",
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "kafka_cluster_partition_atminisr",
        "kafka_cluster_partition_underminisr",
        "kafka_cluster_partition_replicascount",
        'kafka_server_brokertopicmetrics_messagesin_total{topic!=""}',
        'kafka_server_brokertopicmetrics_bytesin_total{topic!=""}',
        'kafka_server_brokertopicmetrics_bytesout_total{topic!=""}',
        'kafka_server_brokertopicmetrics_totalproducerequests_total{topic!=""}',
        'kafka_server_brokertopicmetrics_failedproducerequests_total{topic!=""}',
        'kafka_server_brokertopicmetrics_totalfetchrequests_total{topic!=""}',
        'kafka_server_brokertopicmetrics_failedfetchrequests_total{topic!=""}',
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        'kafka_server_socket_server_metrics_connection_count{listener!="",networkProcessor!=""}',
        'kafka_log_log_size{topic!="",partition!=""}',
        "process_open_fds",
    ],
    "Strimzi: KRaft": [
        'kafka_server_raftmetrics_current_state{current_state!=""}',
        "kafka_server_raftmetrics_current_leader",
        "kafka_server_raftmetrics_current_epoch",
        "kafka_server_raftmetrics_current_vote",
        "kafka_server_raftmetrics_high_watermark",
        "kafka_server_raftmetrics_log_end_offset",
        "kafka_server_raftmetrics_append_records_rate",
        "kafka_server_raftmetrics_fetch_records_rate",
        "kafka_server_raftmetrics_commit_latency_avg",
    ],
    "Strimzi: alerts": [
        "kafka_server_replicamanager_underreplicatedpartitions",
        "kafka_server_replicamanager_underminisrpartitioncount",
        "kafka_log_logmanager_offlinelogdirectorycount",
    ],
    "Grafana's library": [
        "kafka_server_kafkaserver_brokerstate",
        "kafka_server_replicamanager_isrshrinks_total",
        "kafka_server_replicamanager_isrexpands_total",
        'kafka_cluster_partition_underreplicated{topic!="",partition!=""}',
        "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
        'kafka_server_brokertopicmetrics_messagesin_total{topic=""}',
        'kafka_server_brokertopicmetrics_bytesin_total{topic=""}',
        'kafka_server_brokertopicmetrics_bytesout_total{topic=""}',
        'kafka_log_log_logstartoffset{topic!="",partition!=""}',
        'kafka_log_log_logendoffset{topic!="",partition!=""}',
        *_TIMES,
    ],
    "JMX exporter's examples": [
        'kafka_server_raft_metrics_current_state{state!=""}',
        "kafka_server_raft_metrics_current_leader",
        "kafka_server_raft_metrics_log_end_offset",
        'kafka_network_requestmetrics_requests_total{request="Produce",version!=""}',
        'kafka_network_requestmetrics_totaltimems{request="Produce",quantile="0.50"}',
        'kafka_network_requestmetrics_totaltimems{request="FetchConsumer",quantile="0.999"}',
        'kafka_network_requestmetrics_totaltimems_count{request="Produce"}',
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
    ],
}

ONE_NODE = {
    "kafka_exporter": [
        "kafka_brokers",
        'kafka_broker_info{id!="",address!=""}',
        'kafka_topic_partitions{topic!=""}',
        'kafka_topic_partition_current_offset{topic!="",partition!=""}',
        'kafka_topic_partition_oldest_offset{topic!="",partition!=""}',
        'kafka_topic_partition_in_sync_replica{topic!="",partition!=""}',
        'kafka_topic_partition_leader{topic!="",partition!=""}',
        'kafka_topic_partition_leader_is_preferred{topic!="",partition!=""}',
        'kafka_topic_partition_replicas{topic!="",partition!=""}',
        'kafka_topic_partition_under_replicated_partition{topic!="",partition!=""}',
        'kafka_consumergroup_current_offset{consumergroup!="",topic!="",partition!=""}',
        'kafka_consumergroup_current_offset_sum{consumergroup!="",topic!="",partition=""}',
        'kafka_consumergroup_lag{consumergroup!="",topic!="",partition!=""}',
        'kafka_consumergroup_lag_sum{consumergroup!="",topic!="",partition=""}',
        'kafka_consumergroup_members{consumergroup!=""}',
    ],
}
