# Prometheus alerting rules for Chronik. Each `summary` says what happened, and each `description` says what to do.
# Keep every `expr` on one line: crates/chronik/tests/wire/cluster/metrics.rs reads the metric names from there.
groups:
  - name: chronik
    rules:
      - alert: ChronikDown
        expr: up{job="chronik"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: >-
            Check whether the process is running and its HTTP port is reachable. If it exited, read the cause at the end
            of its log, then restart it with the same data directory.
      - alert: ChronikDataDirectoryFailed
        expr: chronik_data_dir_failed > 0
        labels: {severity: critical}
        annotations:
          summary: "The data directory of {{ $labels.instance }} failed with an I/O error"
          description: >-
            The broker rejects all writes until it is restarted. Check the broker and kernel logs for disk errors,
            repair or replace the disk, then restart the broker.
      - alert: ChronikCorruptRecords
        expr: chronik_corrupt_partitions > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have corrupt records that were not repaired"
          description: >-
            No in-sync replica has supplied an intact copy. Start any offline brokers that have replicas of these
            partitions, and check the disk. The broker log names the corrupt files. See docs/guides/recovery.md.
      - alert: ChronikLowDiskSpace
        expr: chronik_data_dir_low_space > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes because it is low on disk space"
          description: >-
            Free space is below log.dirs.min.free.bytes, or the disk is full. Delete topics or records, reduce
            retention, or enlarge the disk. The broker resumes automatically; do not restart it.
      - alert: ChronikSlowDisk
        expr: chronik_data_dir_slow > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow or has stalled"
          description: >-
            Fsyncs take longer than log.dirs.slow.sync.ms. The node is fenced if most other disks are much faster. Check
            the storage device. The node resumes automatically when the disk recovers.
      - alert: ChronikDiskFillingUp
        expr: chronik_data_dir_free_bytes / chronik_data_dir_total_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data disk of {{ $labels.instance }} has only {{ $value | humanizePercentage }} free space"
          description: >-
            Reduce the retention of the largest topics (see chronik_log_size_bytes) or enlarge the disk. The broker
            rejects writes when free space falls below log.dirs.min.free.bytes.
      - alert: ChronikOfflinePartitions
        expr: kafka_controller_kafkacontroller_offlinepartitionscount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in the cluster have no leader"
          description: >-
            Clients cannot read or write these partitions, because all replicas that could lead them are offline or
            fenced. Find the brokers with `chronik topic describe` and `chronik node list`, and start them.
      - alert: ChronikUnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads are under-replicated"
          description: >-
            At least one replica of each is outside the ISR. Run `chronik topic describe` to find the broker, then check
            whether it is offline, low on disk space, or slowed by its disk or network.
      - alert: ChronikSlowFsync
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(chronik_log_sync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: >-
            Produce requests wait for fsync, so a slow disk delays every partition with a replica on this broker. Check
            for competing disk I/O, or move the data directory to a faster disk.
      - alert: ChronikConsumerGroupLag
        expr: max by (consumergroup, topic) (kafka_consumergroup_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Consumer group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind on topic {{
            $labels.topic }}
          description: >-
            Check that the consumers are running, keeping up and committing offsets. `chronik group describe` shows the
            members and the lag of each partition.
      - alert: ChronikMetricsOmitted
        expr: chronik_metrics_omitted > 0
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} omitted the metrics of {{ $value }} partitions or committed offsets"
          description: >-
            Raise metrics.max.partitions if Prometheus can store more series. This does not help if the broker leads
            more than 1,000 lagging group partitions, which is the fixed limit for kafka_consumergroup_lag_seconds.

  - name: chronik-quorum
    rules:
      - alert: ChronikNoController
        expr: kafka_server_raftmetrics_current_leader < 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot find an active controller"
          description: >-
            Leader elections, offset commits and topic changes need a controller, and electing one needs a majority of
            the voters. Start the offline nodes. If all nodes are running, check for a network partition and for full
            disks.
      - alert: ChronikMetadataLogFailed
        expr: kafka_controller_kafkacontroller_metadataerrorcount > 0
        labels: {severity: critical}
        annotations:
          summary: "The metadata log on {{ $labels.instance }} has failed"
          description: >-
            The node no longer participates in the metadata quorum. Read the cause in its log, fix the disk problem,
            then restart the node. See docs/guides/recovery.md.
      - alert: ChronikVoterOffline
        expr: max by (job) (chronik_quorum_missing_voters) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} voters of the metadata quorum are offline or fenced"
          description: >-
            Find them with `chronik node list` and start them before another node fails. Without a majority of the
            voters, the cluster has no controller.
      - alert: ChronikMetadataLag
        expr: min_over_time(chronik_quorum_member_lag[2m]) > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is at least {{ $value }} records behind the metadata log"
          description: >-
            The node is serving stale metadata and is not catching up. Check that it is running, and whether its disk or
            network is slow.
      - alert: ChronikFrequentElections
        expr: max by (job) (increase(kafka_controller_kafkacontroller_newactivecontrollerscount[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "There were {{ $value | humanize }} controller elections in the last 15 minutes"
          description: >-
            See chronik_quorum_elections_total and the node logs for the reason. If it is leader_timeout although no
            node restarted, check for packet loss, slow disks and CPU starvation.
      - alert: ChronikBrokersFenced
        expr: max by (job) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers are fenced and cannot lead partitions"
          description: >-
            Find them with `chronik node list` and start those that are offline. If a running broker stays fenced, check
            whether its disk is full or it cannot reach the controller (chronik_heartbeat_failures_total increases).
      - alert: ChronikLongTransaction
        expr: max by (job) (chronik_oldest_transaction_age_seconds) > 600
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}"
          description: >-
            Consumers with isolation.level=read_committed cannot read past an open transaction. Find it with
            `kafka-transactions.sh list`, and restart its producer or abort it.
