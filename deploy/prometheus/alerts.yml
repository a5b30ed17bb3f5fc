# Prometheus alerting rules for Chronik. Each `summary` says what happened, each `description` says what to do first,
# and each `runbook_url` is a path in the Chronik repository. tests/system/clients/alert_faults.py makes each alert fire.
#
# Only the active controller exports the cluster-wide metrics. Their alerts aggregate by `job` and `namespace`, so that
# they stay the same alert when the controller changes. ChronikNoController fires while those metrics are absent.
groups:
  - name: chronik
    rules:
      - alert: ChronikDown
        expr: up{job="chronik"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikdown
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: >-
            Check whether the process is running and its HTTP port is reachable. If it exited, read the cause at the end
            of its log, then restart it with the same data directory. If it is running, Prometheus's target page gives
            the error, such as an expired certificate or a timeout.
      - alert: ChronikDataDirectoryFailed
        expr: chronik_data_dir_failed > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikdatadirectoryfailed
          summary: "The data directory of {{ $labels.instance }} failed with an I/O error"
          description: >-
            The broker rejects all writes until it is restarted. Check the broker and kernel logs for disk errors,
            repair or replace the disk, then restart the broker.
      - alert: ChronikCorruptRecords
        expr: chronik_corrupt_partitions > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikcorruptrecords
          summary: "{{ $value }} partitions on {{ $labels.instance }} have corrupt records that were not repaired"
          description: >-
            No in-sync replica has supplied an intact copy. Start any offline brokers that have replicas of these
            partitions, and check the disk. The broker log names the corrupt files.
      # A node can truncate records before its first scrape, and increase() ignores the first value of a series.
      - alert: ChronikDataLoss
        expr: >-
          increase(chronik_lost_records_total[15m]) > 0
          or increase(chronik_unclean_leader_elections_total[15m]) > 0
          or (chronik_lost_records_total > 0 unless last_over_time(chronik_lost_records_total[5m] offset 10m))
          or (
            chronik_unclean_leader_elections_total > 0
            unless last_over_time(chronik_unclean_leader_elections_total[5m] offset 10m)
          )
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikdataloss
          summary: "{{ $labels.instance }} elected an out-of-sync leader or truncated committed records"
          description: >-
            Acknowledged records may be lost. Search the node's log for `unclean leader election` and
            `committed records are lost`, which name the partitions.
      - alert: ChronikLowDiskSpace
        expr: chronik_data_dir_low_space > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chroniklowdiskspace
          summary: "{{ $labels.instance }} is rejecting writes because its disk is full or low on space"
          description: >-
            Free space is below log.dirs.min.free.bytes, or the disk is full. Delete topics or records, reduce
            retention, or enlarge the disk. The broker resumes automatically; do not restart it.
      - alert: ChronikSlowDisk
        expr: chronik_data_dir_slow > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikslowdisk
          summary: "The disk of {{ $labels.instance }} is slow or has stalled"
          description: >-
            Fsyncs take longer than log.dirs.slow.sync.ms. The node is fenced if most other disks are much faster. Check
            the storage device. The node resumes automatically when the disk recovers.
      - alert: ChronikDiskFillingUp
        expr: chronik_data_dir_free_bytes / chronik_data_dir_total_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikdiskfillingup
          summary: "The data disk of {{ $labels.instance }} has only {{ $value | humanizePercentage }} free space"
          description: >-
            Reduce the retention of the largest topics (see chronik_log_size_bytes) or enlarge the disk. The broker
            rejects writes when free space falls below log.dirs.min.free.bytes.
      - alert: ChronikOfflinePartitions
        expr: max by (job, namespace) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikofflinepartitions
          summary: "{{ $value }} partitions in the cluster have no leader"
          description: >-
            Clients cannot read or write these partitions, because all replicas that could lead them are offline or
            fenced. Find the brokers with `chronik topic describe` and `chronik node list`, and start them.
      - alert: ChronikUnderMinIsrPartitions
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikunderminisrpartitions
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads reject writes with acks=all"
          description: >-
            They have fewer in-sync replicas than min.insync.replicas. Find the missing replicas with
            `chronik topic describe`, and start or repair their nodes.
      - alert: ChronikUnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikunderreplicatedpartitions
          summary: "{{ $value }} partitions that {{ $labels.instance }} leads are under-replicated"
          description: >-
            At least one replica of each is outside the ISR. Run `chronik topic describe` to find the broker, then check
            whether it is offline, low on disk space, or slowed by its disk or network.
      - alert: ChronikSlowFsync
        expr: histogram_quantile(0.99, rate(chronik_log_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikslowfsync
          summary: "The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: >-
            Produce requests wait for fsync, so a slow disk delays every partition with a replica on this broker. Check
            for competing disk I/O, or move the data directory to a faster disk.
      # A lag of 1 is ignored, because it can be a transaction marker.
      - alert: ChronikConsumerGroupStuck
        expr: >-
          count by (job, namespace, consumergroup, topic) (
            max by (job, namespace, consumergroup, topic, partition) (kafka_consumergroup_lag offset 2m) > 1
            and
            max by (job, namespace, consumergroup, topic, partition) (kafka_consumergroup_current_offset)
            == max by (job, namespace, consumergroup, topic, partition) (kafka_consumergroup_current_offset offset 2m)
          )
        for: 30s
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikconsumergroupstuck
          summary: >-
            Consumer group {{ $labels.consumergroup }} is stuck on {{ $value }} partitions of topic {{ $labels.topic }}
          description: >-
            The group has unread records, but its committed offsets have not moved for two minutes.
            `chronik group describe` shows which member owns each partition. Check that consumer.
      - alert: ChronikConsumerGroupLag
        expr: max by (job, namespace, consumergroup, topic) (kafka_consumergroup_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikconsumergrouplag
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
          runbook_url: docs/guides/runbooks.md#chronikmetricsomitted
          summary: "{{ $labels.instance }} omitted the metrics of {{ $value }} partitions or committed offsets"
          description: >-
            Raise metrics.max.partitions if Prometheus can store more series. This does not help if the broker leads
            more than 1,000 lagging group partitions, which is the fixed limit for kafka_consumergroup_lag_seconds, or
            if a group ID is longer than 255 bytes.
      - alert: ChronikMetricsTimeout
        expr: chronik_metrics_timed_out > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikmetricstimeout
          summary: "{{ $labels.instance }} cannot collect the metrics that depend on its disk"
          description: >-
            Its disk space, log size and consumer lag metrics are missing. Check whether its disk has stalled or its CPU
            is saturated.

  - name: chronik-security
    rules:
      - alert: ChronikCertificateExpiring
        expr: >-
          chronik_certificate_expiration_timestamp_seconds - time() >= 0
          < clamp_max(chronik_certificate_lifetime_seconds / 5, 30 * 86400)
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikcertificateexpiring
          summary: >-
            The certificate {{ $labels.subject }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Replace it in the {{ $labels.store }} of listener {{ $labels.listener }}. The node reloads the file without
            a restart.
      # If the HTTP port uses the expired certificate, the scrape fails, so the last known expiry time is used.
      - alert: ChronikCertificateExpired
        expr: >-
          time() - (
            chronik_certificate_expiration_timestamp_seconds{store="keystore"}
            or last_over_time(chronik_certificate_expiration_timestamp_seconds{store="keystore"}[1h])
            and on (job, instance) up == 0
          ) > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikcertificateexpired
          summary: "The certificate {{ $labels.subject }} on {{ $labels.instance }} has expired"
          description: >-
            Clients and nodes that depend on it cannot connect. Replace it in the {{ $labels.store }} of listener
            {{ $labels.listener }}. The node reloads the file without a restart.
      - alert: ChronikCertificateRejected
        expr: chronik_certificate_reload_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikcertificaterejected
          summary: "Listener {{ $labels.listener }} on {{ $labels.instance }} has rejected a new keystore or truststore"
          description: >-
            The node uses the previous one until it restarts. Its log has the reason. Correct the file before you
            restart the node.
      - alert: ChronikTrustedCertificateExpired
        expr: time() - chronik_certificate_expiration_timestamp_seconds{store="truststore"} > 0
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chroniktrustedcertificateexpired
          summary: "The trusted certificate {{ $labels.subject }} on {{ $labels.instance }} has expired"
          description: >-
            If clients or nodes depend on it, replace it in the truststore of listener {{ $labels.listener }}.
            Otherwise remove it. The node reloads the file without a restart.
      - alert: ChronikAuthenticationFailures
        expr: increase(kafka_server_socket_server_metrics_failed_authentication_total[2m]) > 0
        for: 4m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikauthenticationfailures
          summary: "TLS handshakes or authentications keep failing on {{ $labels.instance }}"
          description: >-
            Search the node's log for `authentication.failed`, which gives the client's address and the reason, such as
            an expired certificate or a wrong password.
      # Strimzi's certificate alert reads this series, which its operator would otherwise export.
      - record: strimzi_certificate_expiration_timestamp_ms
        expr: chronik_certificate_expiration_timestamp_seconds * 1000

  - name: chronik-metadata-log
    rules:
      - alert: ChronikNoController
        expr: >-
          sum by (job, namespace) (kafka_controller_kafkacontroller_activecontrollercount or 0 * up{job="chronik"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chroniknocontroller
          summary: "None of the nodes that Prometheus can scrape is the active controller"
          description: >-
            Leader elections, offset commits and topic changes need a controller, and electing one needs a majority of
            the voters. Start the offline nodes. If all nodes are running, check for a network partition and for full
            disks.
      - alert: ChronikNodeIsolated
        expr: max_over_time(chronik_node_isolated[30s]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chroniknodeisolated
          summary: "{{ $labels.instance }} is isolated from the rest of the cluster"
          description: >-
            The node is running, but cannot reach the controller and disconnects its clients. Check the network between
            the nodes, and their certificates. If ChronikNoController also fires, start the offline voters first.
      - alert: ChronikMetadataLogFailed
        expr: kafka_controller_kafkacontroller_metadataerrorcount > 0
        labels: {severity: critical}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikmetadatalogfailed
          summary: "The metadata log on {{ $labels.instance }} has failed"
          description: >-
            The node no longer participates in the metadata quorum. Read the cause in its log, fix the disk problem,
            then restart the node.
      - alert: ChronikVoterOffline
        expr: max by (job, namespace) (chronik_quorum_missing_voters) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikvoteroffline
          summary: "{{ $value }} voters of the metadata quorum are offline or fenced"
          description: >-
            Find them with `chronik node list` and start them before another node fails. Without a majority of the
            voters, the cluster has no controller.
      - alert: ChronikMetadataLag
        expr: min_over_time(chronik_quorum_member_lag[2m]) > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikmetadatalag
          summary: "Node {{ $labels.node }} is at least {{ $value }} records behind the metadata log"
          description: >-
            The node is serving stale metadata and is not catching up. Check that it is running, and whether its disk or
            network is slow.
      - alert: ChronikFrequentElections
        expr: max by (job, namespace) (increase(kafka_controller_kafkacontroller_newactivecontrollerscount[15m])) > 4
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikfrequentelections
          summary: "There were {{ $value | humanize }} controller elections in the last 15 minutes"
          description: >-
            See chronik_quorum_elections_total and the node logs for the reason. If it is leader_timeout although no
            node restarted, check for packet loss, slow disks and CPU starvation.
      - alert: ChronikBrokersFenced
        expr: max by (job, namespace, node) (chronik_broker_fenced) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikbrokersfenced
          summary: "Broker {{ $labels.node }} is fenced and cannot lead partitions"
          description: >-
            Start the broker if it is offline. Otherwise search the controller's log for `broker fenced`, which says
            whether the broker is unreachable or its disk is full, slow or failed.
      - alert: ChronikBudgetFillingUp
        expr: max by (job, namespace, setting) (chronik_budget_usage_ratio) > 0.6
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chronikbudgetfillingup
          summary: "Clients use {{ $value | humanizePercentage }} of {{ $labels.setting }}"
          description: >-
            At 100%, the principal that uses the most cannot create more of this state. Delete unused groups, reuse
            producers, give the nodes more memory, or raise the setting.
      - alert: ChronikLongTransaction
        expr: max by (job, namespace) (chronik_oldest_transaction_age_seconds) > 600
        labels: {severity: warning}
        annotations:
          runbook_url: docs/guides/runbooks.md#chroniklongtransaction
          summary: "A transaction has been open for {{ $value | humanizeDuration }}"
          description: >-
            Consumers with isolation.level=read_committed cannot read past an open transaction. Find it with
            `chronik txn list --open-for 1m`, and restart its producer or abort it.
