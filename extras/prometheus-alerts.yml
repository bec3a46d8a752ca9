# Alerting rules for a Blumfeld cluster whose nodes Prometheus scrapes as the job "kafka".
groups:
  - name: kafka
    rules:
      - alert: KafkaNodeDown
        expr: up{job="kafka"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: Prometheus cannot scrape the node. Check its log and restart it.

      - alert: KafkaNoActiveController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} controllers are active, but exactly one is expected"
          description: Topic changes and leader elections are blocked. Check that a majority of the controllers is running and connected.

      - alert: KafkaPartitionsOffline
        expr: sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: Clients cannot produce to or consume from these partitions until an in-sync replica is back online.

      - alert: KafkaPartitionsUnderMinIsr
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects acks=all writes to {{ $value }} partitions"
          description: The ISR is smaller than min.insync.replicas. Check for followers that are down or lagging.

      - alert: KafkaPartitionsUnderReplicated
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} are under-replicated"
          description: Some replicas are out of sync. Check for followers that are down or lagging.

      - alert: KafkaUncleanElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: An out-of-sync replica was elected as a partition leader
          description: Acknowledged records may have been lost. Check the unclean.leader.election.enable setting.

      - alert: KafkaLogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} offline log directories"
          description: A disk has failed or is full. Find it in the broker's log, fix it and restart the broker.

      - alert: KafkaProduceFails
        expr: sum by (instance, topic) (rate(kafka_server_brokertopicmetrics_failedproducerequests_total{topic!=""}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting produce requests for {{ $labels.topic }}"
          description: Too few replicas are in sync, or a producer is sending invalid records.

      - alert: KafkaNodeBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is more than 90% busy"
          description: Move leaders to other brokers, or configure producers to send larger batches.

      - alert: KafkaFilesRunOut
        expr: process_open_fds{job="kafka"} / process_max_fds{job="kafka"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90% of its file descriptors"
          description: Raise the open file limit (ulimit -n) before new connections are refused.

      - alert: KafkaGroupFallsBehind
        expr: kafka_consumergroup_lag_sum > 1000 and deriv(kafka_consumergroup_lag_sum[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has a lag of {{ $value }} records on {{ $labels.topic }}, and the lag is growing"
          description: The group consumes more slowly than producers write. Add consumers or speed them up.

      - alert: KafkaGroupStandsStill
        expr: kafka_consumergroup_lag_sum > 0 and changes(kafka_consumergroup_current_offset_sum[10m]) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has stopped consuming {{ $labels.topic }} with a lag of {{ $value }} records"
          description: The group's offsets have not changed for 10 minutes. It has no members, or its consumers are stuck.
