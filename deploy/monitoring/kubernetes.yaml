# Generated from charts/rivven-operator by `cargo xtask generate`; do not edit.
---
# Source: rivven-operator/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: rivven-operator
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: rivven-operator
      app.kubernetes.io/instance: "rivven-operator"
      app.kubernetes.io/component: operator
  endpoints:
    - port: metrics
      path: /metrics
      interval: 30s
      scrapeTimeout: 10s
      # Series carry the namespace and name of the object they are about.
      honorLabels: true
---
# Source: rivven-operator/templates/podmonitor.yaml
# The brokers of all clusters that this operator looks after.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: rivven-operator-brokers
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: rivven
      app.kubernetes.io/component: broker
      app.kubernetes.io/managed-by: rivven-operator
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 30s
      relabelings:
        # They ask for TLS, each cluster by an authority of its own.
        - action: drop
          sourceLabels: [__meta_kubernetes_pod_annotationpresent_rivven_io_certificate_hash]
          regex: "true"
        # As in the metrics of the operator.
        - sourceLabels: [__meta_kubernetes_pod_label_rivven_io_cluster]
          targetLabel: name
---
# Source: rivven-operator/templates/podmonitor.yaml
# The workers of all connects that this operator looks after.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: rivven-operator-workers
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: rivven-connect
      app.kubernetes.io/component: worker
      app.kubernetes.io/managed-by: rivven-operator
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 30s
      relabelings:
        # As in the metrics of the operator.
        - sourceLabels: [__meta_kubernetes_pod_label_rivven_io_connect]
          targetLabel: name
---
# Source: rivven-operator/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: rivven-operator
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
spec:
  groups:
    - name: rivven-clusters
      rules:
        - alert: RivvenNodeDown
          annotations:
            description: Run `kubectl get rivvencluster {{ $labels.name }} --namespace {{ $labels.namespace
              }} -o wide` for the cause.
            runbook_url: docs/on-call.md#no-records-are-accepted
            summary: Broker {{ $labels.broker }} of cluster {{ $labels.namespace }}/{{ $labels.name
              }} is down
          expr: max by (namespace, name, broker) (max_over_time((rivven_broker_ready == 0 or
            label_replace(rivven_proxy_broker_up == 0, "broker", "0", "", ""))[2m:15s]))
          for: 6m
          labels:
            severity: critical
        - alert: RivvenBrokerCrashing
          annotations:
            description: Read its previous log, and check whether it was out of memory.
            runbook_url: docs/on-call.md#a-program-crashes-repeatedly
            summary: Broker {{ $labels.broker }} of cluster {{ $labels.namespace }}/{{ $labels.name
              }} has crashed three times in 30 minutes
          expr: max by (namespace, name, broker) (max_over_time((increase((max by (namespace,
            name, broker) (rivven_broker_restarts))[30m:15s]) > 2.9)[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenPartitionOffline
          annotations:
            description: They cannot be read or written. Bring back the brokers that hold their
              in-sync replicas.
            runbook_url: docs/on-call.md#no-records-are-accepted
            summary: Partitions of cluster {{ $labels.namespace }}/{{ $labels.name }} have no
              leader
          expr: max by (namespace, name) (max_over_time((rivven_cluster_partitions_offline >
            0)[2m:15s]))
          for: 4m
          labels:
            severity: critical
        - alert: RivvenPartitionUnderReplicated
          annotations:
            description: Another broker failure may take partitions offline. Check the log and
              the disk of the lagging broker.
            runbook_url: docs/on-call.md#no-records-are-accepted
            summary: Replicas of cluster {{ $labels.namespace }}/{{ $labels.name }} are out
              of sync
          expr: max by (namespace, name) (max_over_time((rivven_cluster_partitions_under_replicated
            > 0)[5m:15s]))
          for: 15m
          labels:
            severity: warning
        - alert: RivvenRecordsGone
          annotations:
            description: Its status names the commands that restore them, or confirm the loss.
            runbook_url: docs/on-call.md#records-are-lost
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} has started without
              its records
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenCluster",reason=~"MembershipLost|RecordsGone"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenVolumeClaimDeleted
          annotations:
            description: 'Do not stop the broker: its records are deleted with its pod. Follow
              the runbook to keep the volume.'
            runbook_url: docs/on-call.md#a-volume-claim-was-deleted
            summary: A volume claim of cluster {{ $labels.namespace }}/{{ $labels.name }} was
              deleted
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenCluster",reason=~"VolumeClaimDeleted"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenWritesRefused
          annotations:
            description: Its disk is full or fails. The cluster's status says how to make room;
              read it before you delete records.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} refuses writes
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenCluster",reason=~"DiskFull|WriteFailed|WritesRefused"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenHighLag
          annotations:
            description: Check that its consumers are running. If they are, add more, up to
              one per partition.
            runbook_url: docs/on-call.md#consumers-are-behind
            summary: Consumer group {{ $labels.group }} of cluster {{ $labels.namespace }}/{{
              $labels.name }} is more than 10000 records behind
          expr: max by (namespace, name, group) (max_over_time((rivven_consumer_lag_records
            > 10000 unless on (namespace, name) rivven_operator_condition{type="RecordsLost"})[2m:15s]))
          for: 5m
          labels:
            severity: warning
        - alert: RivvenConsumerStalled
          annotations:
            description: Start or fix its consumers, or delete the group if it is retired. `kubectl
              rivven groups` names the topic.
            runbook_url: docs/on-call.md#consumers-are-behind
            summary: Consumer group {{ $labels.group }} of cluster {{ $labels.namespace }}/{{
              $labels.name }} has records to read, but has not advanced for an hour
          expr: max by (namespace, name, group) (max_over_time((min_over_time((max by (namespace,
            name, group, topic) (rivven_consumer_topic_lag_records))[1h:1m]) > 0 and count_over_time((max
            by (namespace, name, group, topic) (rivven_consumer_topic_lag_records))[10m:1m]
            offset 1h) and (max by (namespace, name, group, topic) (rivven_consumer_topic_lag_records))
            and changes((max by (namespace, name, group, topic) (rivven_consumer_topic_committed_offsets))[1h:1m])
            == 0 unless ((max by (namespace, name, group, topic) (rivven_consumer_topic_lag_records))
            <= 100 and on (namespace, name) rivven_operator_condition{type="TransactionsAtomic"})
            unless on (namespace, name) rivven_operator_condition{type="RecordsLost"})[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenBackupGaps
          annotations:
            description: All other records are saved. Check whether the broker crashed or lost
              its volume since the previous backup.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} lacks records that the
              broker has lost
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenBackup",reason=~"RecordsGone|RecordsMissing"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenRecordsNotSaved
          annotations:
            description: No restore has them. The condition ArchiveComplete names them, and
              the command that confirms the loss.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} lacks records, because
              they expired unsaved or their file is damaged
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"ArchiveComplete"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenRecordsLost
          annotations:
            description: The condition RecordsLost names what may be missing. No record expires
              until you acknowledge it.
            runbook_url: docs/on-call.md#records-are-lost
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} was rebuilt from its
              backup, or has unreadable records
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"RecordsLost"})[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenCertificateInvalid
          annotations:
            description: Put a valid certificate into its Secret, or check its issuer.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: 'The certificate of cluster {{ $labels.namespace }}/{{ $labels.name }}
              expires soon or is invalid: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_condition{type=~"CertificateValid"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{type=~"CertificateValid"}))[2m:15s])[10m:1m]) >=
            10)[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenSinkBehind
          annotations:
            description: Fix or start the sink, or raise the retention. The condition SinksKeepUp
              names the sink, the topic and the time.
            runbook_url: docs/on-call.md#a-sink-loses-records
            summary: A sink of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }} is about
              to lose records to retention
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"SinksKeepUp"})[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenSinkLostRecords
          annotations:
            description: The condition RecordsDelivered names the sink, the topic and the count.
              It stays until you acknowledge it.
            runbook_url: docs/on-call.md#a-sink-loses-records
            summary: Retention deleted records that a sink of RivvenConnect {{ $labels.namespace
              }}/{{ $labels.name }} had not delivered
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"RecordsDelivered"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenSinksShareGroup
          annotations:
            description: Both can skip records. The condition ConsumerGroupsDistinct names them;
              give one another consumerGroup.
            runbook_url: docs/on-call.md#a-sink-loses-records
            summary: A sink of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }} shares
              its consumer group and a topic with another sink
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"ConsumerGroupsDistinct"})[5m:15s]))
          for: 15m
          labels:
            severity: warning
        - alert: RivvenTablesStale
          annotations:
            description: The condition TablesInSync names the table, the cause and the command
              that copies it again.
            runbook_url: docs/on-call.md#a-table-differs-from-its-topic
            summary: A table of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }} differs
              from its topic
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"TablesInSync"})[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenComparisonDiffers
          annotations:
            description: A copy may have repaired it already, but readers had wrong rows. The
              worker's log names the table.
            runbook_url: docs/on-call.md#a-table-differs-from-its-topic
            summary: The scheduled comparison of source {{ $labels.source }} in {{ $labels.namespace
              }} has found a difference
          expr: max by (namespace, source) (max_over_time((increase(rivven_connect_source_verify_differences_total[1h])
            > 0)[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenWorkerCrashing
          annotations:
            description: Read its previous log, and check whether it was out of memory.
            runbook_url: docs/on-call.md#a-program-crashes-repeatedly
            summary: A worker of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }} has
              crashed three times in 30 minutes
          expr: max by (namespace, name) (max_over_time((resets(rivven_connect_uptime_seconds[30m])
            >= 3)[2m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenConnectorWarning
          annotations:
            description: It runs, but records may not flow. The condition ConnectorsHealthy
              says why, and what to do.
            runbook_url: docs/on-call.md#a-connector-reports-a-warning
            summary: A connector of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }}
              reports a warning
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"ConnectorsHealthy"})[2m:15s]))
          for: 5m
          labels:
            severity: warning
        - alert: RivvenWalNotTrimmed
          annotations:
            description: The broker may not start again after a kill. The condition WalTrimmed
              says why its sidecar does not run.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: The write-ahead log of cluster {{ $labels.namespace }}/{{ $labels.name
              }} grows
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"WalTrimmed"})[5m:15s]))
          for: 15m
          labels:
            severity: warning
        - alert: RivvenVolumeDamaged
          annotations:
            description: The condition VolumeIntact names the partitions, and says how to confirm
              the damage.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: A power cut has hidden records or reused offsets in cluster {{ $labels.namespace
              }}/{{ $labels.name }}
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"VolumeIntact"})[2m:15s]))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenBrokerUnprotected
          annotations:
            description: Acknowledged records can be lost. The condition VolumeChecked or ClientsProtected
              says why.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: The broker of cluster {{ $labels.namespace }}/{{ $labels.name }} runs without
              a protection
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenCluster",reason=~"ClientsUnprotected|VolumeUnchecked"})[5m:15s]))
          for: 15m
          labels:
            severity: warning
        - alert: RivvenBrokerNearLimit
          annotations:
            description: The condition FilesAvailable or TransactionsAvailable says what to
              do.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: 'The broker of cluster {{ $labels.namespace }}/{{ $labels.name }} nears
              or exceeds a limit: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_condition{type=~"FilesAvailable|TransactionsAvailable"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{type=~"FilesAvailable|TransactionsAvailable"}))[5m:15s])[15m:1m])
            >= 15)[5m:15s]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenRestartAdvised
          annotations:
            description: Restart them when convenient. The condition RestartAdvised names the
              risk until then.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: The brokers of cluster {{ $labels.namespace }}/{{ $labels.name }} need
              a restart to get a fix
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{type=~"RestartAdvised"})[5m:15s]))
          for: 60m
          labels:
            severity: info
        - alert: RivvenPaused
          annotations:
            description: No record expires, and nothing is repaired. An unfinished recovery
              may have paused it, so do what `kubectl rivven status {{ $labels.name }} --namespace
              {{ $labels.namespace }}` says.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} has been paused for
              an hour
          expr: max by (namespace, name) (max_over_time((rivven_operator_reason{kind="RivvenCluster",reason="Paused"})[5m:15s]))
          for: 60m
          labels:
            severity: warning
        - alert: RivvenRecordsAtRisk
          annotations:
            description: Run `kubectl rivven status --namespace {{ $labels.namespace }}` for
              the cause and the remedy.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} reports
              {{ $labels.reason }}'
          expr: max by (kind, namespace, name, reason) (label_replace(label_join(max_over_time((rivven_operator_reason{severity="critical",reason!~"DiskFull|MembershipLost|RecordsGone|RecordsMissing|VolumeClaimDeleted|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|RecordsDelivered|VolumeIntact"})[2m:15s]),
            "object", "", "name"), "name", "*", "kind", "RivvenTopic"))
          for: 0m
          labels:
            severity: critical
        - alert: RivvenDiskAlmostFull
          annotations:
            description: Make room now. A broker with a full disk refuses writes.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} is more than 95 % full
          expr: max by (namespace, name, broker) (max_over_time((((max by (namespace, name,
            broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.95) and on (namespace, name, broker) count_over_time(max_over_time((max
            by (namespace, name, broker) ((max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes) + (min by
            (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.95))[2m:15s])[5m:1m]) >= 5)[2m:15s]) unless
            on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWritesRefused"})
          for: 0m
          labels:
            severity: critical
        - alert: RivvenDiskFullSoon
          annotations:
            description: Make room now, or stop the producer. `kubectl rivven top` shows which
              topic grows.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} will be full within 30 minutes
          expr: max by (namespace, name, broker) (max_over_time(((predict_linear((min by (namespace,
            name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes))[10m:1m], 1800) < 0 and (max by (namespace, name,
            broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.6 < 1) and on (namespace, name, broker)
            count_over_time(max_over_time((max by (namespace, name, broker) (predict_linear((min
            by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes))[10m:1m], 1800) < 0 and (max by (namespace, name,
            broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.6 < 1))[2m:15s])[5m:1m]) >= 5)[2m:15s])
            unless on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWritesRefused"}
            unless on (namespace, name, broker) ALERTS{alertstate="firing",alertname=~"RivvenDiskAlmostFull"})
          for: 0m
          labels:
            severity: critical
        - alert: RivvenDiskFillingUp
          annotations:
            description: Make room, as the runbook says. `kubectl rivven top` shows which topic
              grows.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} will be full within four hours
          expr: max by (namespace, name, broker) (max_over_time(((predict_linear((min by (namespace,
            name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes))[30m:1m], 4 * 3600) < 0 and (max by (namespace,
            name, broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker)
            (rivven_broker_volume_used_bytes) + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes
            or rivven_broker_volume_capacity_bytes - rivven_broker_volume_used_bytes)))) > 0.4
            < 1) and on (namespace, name, broker) count_over_time(max_over_time((max by (namespace,
            name, broker) (predict_linear((min by (namespace, name, broker) (rivven_broker_volume_writable_bytes
            or rivven_broker_volume_capacity_bytes - rivven_broker_volume_used_bytes))[30m:1m],
            4 * 3600) < 0 and (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes) + (min by
            (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.4 < 1))[2m:15s])[10m:1m]) >= 10)[2m:15s])
            unless on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWritesRefused"}
            unless on (namespace, name, broker) ALERTS{alertstate="firing",alertname=~"RivvenDiskAlmostFull|RivvenDiskFullSoon"})
          for: 0m
          labels:
            severity: warning
        - alert: RivvenDiskUsageHigh
          annotations:
            description: Make room before the disk is full. `kubectl rivven topics` shows what
              fills it.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} is more than 85 % full
          expr: max by (namespace, name, broker) (max_over_time((((max by (namespace, name,
            broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.85) and on (namespace, name, broker) count_over_time(max_over_time((max
            by (namespace, name, broker) ((max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes) + (min by
            (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.85))[2m:15s])[10m:1m]) >= 10)[2m:15s])
            unless on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWritesRefused"}
            unless on (namespace, name, broker) ALERTS{alertstate="firing",alertname=~"RivvenDiskAlmostFull|RivvenDiskFillingUp|RivvenDiskFullSoon"})
          for: 0m
          labels:
            severity: warning
        - expr: max by (kind, namespace, name) (max_over_time(rivven_operator_object_cluster[5m])
            and on (cluster_namespace, cluster_name) (max_over_time(rivven_operator_object_cluster{kind="RivvenCluster"}[5m])
            and on (namespace, name) (ALERTS{alertname=~"RivvenNodeDown|RivvenPartitionOffline|RivvenRecordsAtRisk",kind=~"|RivvenCluster"})))
          labels:
            cause: BrokerDown
          record: object:rivven_cluster_alerting:max
        - expr: max by (kind, namespace, name) (max_over_time(rivven_operator_object_cluster[5m])
            and on (cluster_namespace, cluster_name) (max_over_time(rivven_operator_object_cluster{kind="RivvenCluster"}[5m])
            and on (namespace, name) (ALERTS{alertname=~"RivvenWritesRefused",kind=~"|RivvenCluster"})))
          labels:
            cause: WritesRefused
          record: object:rivven_cluster_alerting:max
        - expr: max by (kind, namespace, name) (max_over_time(rivven_operator_object_cluster[5m])
            and on (cluster_namespace, cluster_name) (max_over_time(rivven_operator_object_cluster{kind="RivvenCluster"}[5m])
            and on (namespace, name) (ALERTS{alertname=~"RivvenPaused|RivvenRecordsGone|RivvenVolumeClaimDeleted",kind=~"|RivvenCluster"})))
          labels:
            cause: ClusterWaits
          record: object:rivven_cluster_alerting:max
        - expr: max by (kind, namespace, name) (max_over_time(rivven_operator_object_cluster[5m])
            and on (cluster_namespace, cluster_name) (max_over_time(rivven_operator_object_cluster{kind="RivvenBackup"}[5m])
            and on (namespace, name) (ALERTS{alertname=~"RivvenBackupBehind|RivvenBackupFailed|RivvenBackupGaps|RivvenBackupMissing|RivvenRecordsNotSaved",kind=~"|RivvenBackup"}
            or ALERTS{alertname="RivvenNeedsAttention",reason="BackupSuspended"})))
          labels:
            cause: BackupFault
          record: object:rivven_cluster_alerting:max
        - alert: RivvenBackupFailed
          annotations:
            description: The newest records are not saved. Its status says why.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: 'Backup {{ $labels.namespace }}/{{ $labels.name }} has failed or cannot
              start: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_condition{kind="RivvenBackup",type="Ready",reason!~"BackupBehind|ClusterStopped|BackupRunning|BackupOverdue|RecordsMissing|RecordsGone"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason!~"BackupBehind|ClusterStopped|BackupRunning|BackupOverdue|RecordsMissing|RecordsGone"}))[5m:15s])[15m:1m])
            >= 15)[5m:15s]) unless on (namespace, name) (max_over_time(object:rivven_cluster_alerting:max{kind="RivvenBackup",cause=~"BrokerDown"}[7m])
            unless on (namespace, name) ALERTS{alertname="RivvenBackupFailed"}))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenBackupMissing
          annotations:
            description: The newest records are not saved. Its status says whether a run hangs
              or none has started.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} is overdue
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenBackup",reason=~"BackupOverdue"})[2m:15s])
            unless on (namespace, name) (object:rivven_cluster_alerting:max{kind="RivvenBackup",cause=~"BrokerDown"}
            unless on (namespace, name) ALERTS{alertname="RivvenBackupMissing"}))
          for: 5m
          labels:
            severity: warning
        - alert: RivvenBackupBehind
          annotations:
            description: A disk failure would lose the unsaved records. The status of the backup
              has the cause.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Continuous backup {{ $labels.namespace }}/{{ $labels.name }} is more than
              two minutes behind
          expr: max by (namespace, name) (max_over_time((rivven_backup_behind_seconds > 120)[2m:15s])
            unless on (namespace, name) (object:rivven_cluster_alerting:max{kind="RivvenBackup",cause=~"BrokerDown"}
            unless on (namespace, name) ALERTS{alertname="RivvenBackupBehind"}))
          for: 4m
          labels:
            severity: warning
        - alert: RivvenConnectorFailing
          annotations:
            description: Its records do not flow. The status names the connector, and quotes
              its error.
            runbook_url: docs/on-call.md#a-connector-fails
            summary: A connector of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }}
              fails
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenConnect",reason=~"ChangesMissing|ConnectorFailing"})[2m:15s])
            unless on (namespace, name) (object:rivven_cluster_alerting:max{kind="RivvenConnect",cause=~"BrokerDown|WritesRefused"}
            unless on (namespace, name) ALERTS{alertname="RivvenConnectorFailing"}))
          for: 10m
          labels:
            severity: warning
        - alert: RivvenRetentionWaits
          annotations:
            description: The volume fills until the backup has saved the expired records. The
              condition ExpiredRecordsSaved names it.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Retention in cluster {{ $labels.namespace }}/{{ $labels.name }} waits for
              a backup
          expr: max by (namespace, name) (max_over_time((rivven_operator_condition{kind="RivvenCluster",reason=~"WaitingForBackup"})[5m:15s])
            unless on (namespace, name) (object:rivven_cluster_alerting:max{kind="RivvenCluster",cause=~"BrokerDown"}
            unless on (namespace, name) ALERTS{alertname="RivvenRetentionWaits"}))
          for: 15m
          labels:
            severity: warning
        - expr: max by (kind, namespace, name, type, reason) ({__name__=~"rivven_operator_(blocked|condition|reason)"}
            and on (kind, namespace, name, reason) ({__name__=~"rivven_operator_(blocked|condition|reason)",reason=~"AccessNotApplied|AclsNotWritten|BrokerUnreachable|ClusterNotReady|ConnectorFailing|ExpiryFailed|RebuildIncomplete|RetentionWaits|VolumeFiguresMissing|WaitingForProxy"}
            and on (kind, namespace, name) object:rivven_cluster_alerting:max{cause="BrokerDown"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",reason=~"AclsNotWritten|BrokerRefused|ClusterNotReady|ConnectorFailing|RetentionWaits|WaitingForProxy"}
            and on (kind, namespace, name) object:rivven_cluster_alerting:max{cause="WritesRefused"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",reason=~"AclsNotWritten|ClusterNotReady|ConnectorFailing|Paused|RetentionWaits|WaitingForProxy"}
            and on (kind, namespace, name) object:rivven_cluster_alerting:max{cause="ClusterWaits"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",reason=~"RebuildIncomplete"}
            and on (kind, namespace, name) object:rivven_cluster_alerting:max{cause="BackupFault"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenCluster",type="Ready"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenNodeDown|RivvenPartitionOffline"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenCluster",reason=~"ReplicaOutOfSync"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenPartitionUnderReplicated"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenCluster",reason=~"BrokerExited|BrokerNotReady|CrashLoop|OutOfMemory"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenBrokerCrashing"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenConnect",reason=~"CrashLoop|OutOfMemory|WorkerExited|WorkerNotReady"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWorkerCrashing"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenCluster",reason=~"VolumesAtMaximum|VolumesFilling"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenDiskAlmostFull|RivvenDiskFillingUp|RivvenDiskFullSoon|RivvenDiskUsageHigh|RivvenWritesRefused"}
            or {__name__=~"rivven_operator_(blocked|condition|reason)",kind="RivvenCluster",reason=~"RestoredRecordsKept|RetentionWaits"}
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenRecordsLost"}
            or (rivven_operator_condition{kind="RivvenCluster",reason=~"MembershipLost|RecordsGone"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenRecordsGone"}
            or (rivven_operator_condition{kind="RivvenCluster",reason=~"VolumeClaimDeleted"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenVolumeClaimDeleted"}
            or (rivven_operator_condition{kind="RivvenCluster",reason=~"DiskFull|WriteFailed|WritesRefused"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWritesRefused"}
            or (rivven_operator_condition{kind="RivvenBackup",reason=~"BackupOverdue"}) and
            on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenBackupMissing"}
            or (rivven_operator_condition{kind="RivvenBackup",reason=~"RecordsGone|RecordsMissing"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenBackupGaps"}
            or (rivven_operator_condition{type=~"ArchiveComplete"}) and on (namespace, name)
            ALERTS{alertstate="firing",alertname=~"RivvenRecordsNotSaved"} or (rivven_operator_condition{type=~"RecordsLost"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenRecordsLost"}
            or (rivven_operator_condition{type=~"CertificateValid"}) and on (namespace, name)
            ALERTS{alertstate="firing",alertname=~"RivvenCertificateInvalid"} or (rivven_operator_condition{type=~"SinksKeepUp"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenSinkBehind"}
            or (rivven_operator_condition{type=~"RecordsDelivered"}) and on (namespace, name)
            ALERTS{alertstate="firing",alertname=~"RivvenSinkLostRecords"} or (rivven_operator_condition{type=~"ConsumerGroupsDistinct"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenSinksShareGroup"}
            or (rivven_operator_condition{type=~"TablesInSync"}) and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenTablesStale"}
            or (rivven_operator_condition{kind="RivvenConnect",reason=~"ChangesMissing|ConnectorFailing"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenConnectorFailing"}
            or (rivven_operator_condition{type=~"ConnectorsHealthy"}) and on (namespace, name)
            ALERTS{alertstate="firing",alertname=~"RivvenConnectorWarning"} or (rivven_operator_condition{kind="RivvenCluster",reason=~"WaitingForBackup"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenRetentionWaits"}
            or (rivven_operator_condition{type=~"WalTrimmed"}) and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenWalNotTrimmed"}
            or (rivven_operator_condition{type=~"VolumeIntact"}) and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenVolumeDamaged"}
            or (rivven_operator_condition{kind="RivvenCluster",reason=~"ClientsUnprotected|VolumeUnchecked"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenBrokerUnprotected"}
            or (rivven_operator_condition{type=~"FilesAvailable|TransactionsAvailable"}) and
            on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenBrokerNearLimit"}
            or (rivven_operator_reason{kind="RivvenCluster",reason="Paused"}) and on (namespace,
            name) ALERTS{alertstate="firing",alertname=~"RivvenPaused"} or (rivven_operator_reason{severity="critical",reason!~"DiskFull|MembershipLost|RecordsGone|RecordsMissing|VolumeClaimDeleted|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|RecordsDelivered|VolumeIntact"})
            and on (namespace, name) ALERTS{alertstate="firing",alertname=~"RivvenRecordsAtRisk"}))
          record: reason:rivven_explained:max
        - alert: RivvenDiskUsageUnknown
          annotations:
            description: A disk may fill without an alert. The condition VolumesFilling of the
              cluster says what cannot be read.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The disk usage of cluster {{ $labels.namespace }}/{{ $labels.name }} is
              unknown
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_condition{kind="RivvenCluster",reason=~"VolumeFiguresMissing"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{kind="RivvenCluster",reason=~"VolumeFiguresMissing"}))[5m:15s])[30m:1m])
            >= 30)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenNotReady
          annotations:
            description: Run `kubectl get rivven --namespace {{ $labels.namespace }} -o wide`
              for the cause.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not Ready'
          expr: max by (kind, namespace, name) (max_over_time(((rivven_operator_object_phase{kind!~"RivvenTopic|RivvenBackup|RivvenRestore",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_object_phase{kind!~"RivvenTopic|RivvenBackup|RivvenRestore",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"}))[5m:15s])[15m:1m])
            >= 15)[5m:15s]) unless on (kind, namespace, name) max_over_time(reason:rivven_explained:max{type="Ready"}[7m]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenTopicsNotReady
          annotations:
            description: Run `kubectl get rivventopics --namespace {{ $labels.namespace }} -o
              wide` for the cause.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: Topics in namespace {{ $labels.namespace }} are not Ready
          expr: count by (namespace) (max by (kind, namespace, name) (max_over_time(((rivven_operator_object_phase{kind="RivvenTopic",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_object_phase{kind="RivvenTopic",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"}))[5m:15s])[15m:1m])
            >= 15)[5m:15s]) unless on (kind, namespace, name) max_over_time(reason:rivven_explained:max{type="Ready"}[7m])))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenSpecRefused
          annotations:
            description: The last accepted spec stays in force. The condition SpecAccepted says
              what to fix.
            runbook_url: docs/on-call.md#a-rollout-has-stopped
            summary: 'A change of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name
              }} is refused: {{ $labels.reason }}'
          expr: max by (kind, namespace, name, reason) (max_over_time(((rivven_operator_condition{type=~"SpecAccepted"}
            unless on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"}))
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{type=~"SpecAccepted"} unless on (kind, namespace,
            name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"})))[5m:15s])[15m:1m])
            >= 15)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenChangeStuck
          annotations:
            description: status.blockedBy says what it is waiting for.
            runbook_url: docs/on-call.md#a-rollout-has-stopped
            summary: 'A change of cluster {{ $labels.namespace }}/{{ $labels.name }} has waited
              for an hour: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_blocked{kind="RivvenCluster",reason!="OutsideMaintenanceWindow"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type="SpecAccepted"}
            unless on (kind, namespace, name) rivven_operator_object_phase{phase=~"Pending|Provisioning|Degraded"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_blocked{kind="RivvenCluster",reason!="OutsideMaintenanceWindow"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type="SpecAccepted"}
            unless on (kind, namespace, name) rivven_operator_object_phase{phase=~"Pending|Provisioning|Degraded"}))[5m:15s])[60m:1m])
            >= 60)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m]))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenRetentionOff
          annotations:
            description: Its volumes will fill up. The condition RetentionEnforced says what
              to do.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: 'Retention frees no disk space in cluster {{ $labels.namespace }}/{{ $labels.name
              }}: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (max_over_time(((rivven_operator_condition{type=~"RetentionEnforced"})
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_condition{type=~"RetentionEnforced"}))[5m:15s])[60m:1m])
            >= 60)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m])
            unless on (kind, namespace, name, reason) ALERTS{alertstate="firing",alertname=~"RivvenNeedsAttention"})
          for: 0m
          labels:
            severity: info
        - alert: RivvenNeedsAttention
          annotations:
            description: Run `kubectl rivven status --namespace {{ $labels.namespace }}` for
              the cause and the remedy.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} reports
              {{ $labels.reason }}'
          expr: max by (kind, namespace, name, reason) (label_replace(label_join(max_over_time(((rivven_operator_reason{severity="warning",reason!~"BackupOverdue|ChangesMissing|ClientsUnprotected|ConnectorFailing|DiskFull|MembershipLost|Paused|RecordsGone|RecordsMissing|VolumeClaimDeleted|VolumeFiguresMissing|VolumeUnchecked|WaitingForBackup|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|CertificateValid|ConnectorsHealthy|ConsumerGroupsDistinct|FilesAvailable|RecordsDelivered|RecordsLost|SinksKeepUp|SpecAccepted|TablesInSync|TransactionsAvailable|VolumeIntact|WalTrimmed"}
            unless on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"}))
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_reason{severity="warning",reason!~"BackupOverdue|ChangesMissing|ClientsUnprotected|ConnectorFailing|DiskFull|MembershipLost|Paused|RecordsGone|RecordsMissing|VolumeClaimDeleted|VolumeFiguresMissing|VolumeUnchecked|WaitingForBackup|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|CertificateValid|ConnectorsHealthy|ConsumerGroupsDistinct|FilesAvailable|RecordsDelivered|RecordsLost|SinksKeepUp|SpecAccepted|TablesInSync|TransactionsAvailable|VolumeIntact|WalTrimmed"}
            unless on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"})))[5m:15s])[15m:1m])
            >= 15)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m]),
            "object", "", "name"), "name", "*", "kind", "RivvenTopic"))
          for: 0m
          labels:
            severity: warning
        - alert: RivvenAdvice
          annotations:
            description: Run `kubectl rivven status --namespace {{ $labels.namespace }}` for
              the cause and the remedy.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} reports
              {{ $labels.reason }}'
          expr: max by (kind, namespace, name, reason) (label_replace(label_join(max_over_time(((rivven_operator_reason{severity="info",reason!~"BackupOverdue|ChangesMissing|ClientsUnprotected|ConnectorFailing|DiskFull|MembershipLost|Paused|RecordsGone|RecordsMissing|VolumeClaimDeleted|VolumeFiguresMissing|VolumeUnchecked|WaitingForBackup|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|CertificateValid|ConnectorsHealthy|ConsumerGroupsDistinct|FilesAvailable|RecordsDelivered|RecordsLost|RestartAdvised|RetentionEnforced|SinksKeepUp|SpecAccepted|TablesInSync|TransactionsAvailable|VolumeIntact|WalTrimmed"}
            unless on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"}))
            and on (kind, namespace, name) count_over_time(max_over_time((max by (kind, namespace,
            name) (rivven_operator_reason{severity="info",reason!~"BackupOverdue|ChangesMissing|ClientsUnprotected|ConnectorFailing|DiskFull|MembershipLost|Paused|RecordsGone|RecordsMissing|VolumeClaimDeleted|VolumeFiguresMissing|VolumeUnchecked|WaitingForBackup|WriteFailed|WritesRefused"}
            unless on (kind, namespace, name, reason) rivven_operator_condition{type=~"ArchiveComplete|CertificateValid|ConnectorsHealthy|ConsumerGroupsDistinct|FilesAvailable|RecordsDelivered|RecordsLost|RestartAdvised|RetentionEnforced|SinksKeepUp|SpecAccepted|TablesInSync|TransactionsAvailable|VolumeIntact|WalTrimmed"}
            unless on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning"}
            unless on (kind, namespace, name, reason) (rivven_operator_condition{type="Ready"}
            and on (kind, namespace, name) rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Degraded"})))[5m:15s])[60m:1m])
            >= 60)[5m:15s]) unless on (kind, namespace, name, reason) max_over_time(reason:rivven_explained:max[7m]),
            "object", "", "name"), "name", "*", "kind", "RivvenTopic"))
          for: 0m
          labels:
            severity: info
        - expr: max_over_time((absent(rivven_operator_leader{namespace=~".*"} ==
            1))[2m:15s])
          labels:
            namespace: rivven-system
          record: :rivven_operator_absent:max
        - alert: RivvenOperatorDown
          annotations:
            description: Brokers keep running, but nothing is repaired and no other Rivven alert
              can fire. Check the operator pods.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: No Rivven operator is active, or Prometheus cannot scrape it
          expr: max(:rivven_operator_absent:max{namespace=~".*"} and on () (:rivven_operator_absent:max{namespace=~".*"}
            offset 10m and count_over_time(:rivven_operator_absent:max{namespace=~".*"}[10m:1m])
            >= 10 or absent(max_over_time((rivven_operator_leader{namespace=~".*"}
            == 1)[2m:15s])) and on () max_over_time(ALERTS{alertstate="firing",alertname=~"RivvenBackupGaps|RivvenDiskAlmostFull|RivvenDiskFullSoon|RivvenNodeDown|RivvenPartitionOffline|RivvenRecordsAtRisk|RivvenRecordsGone|RivvenRecordsNotSaved|RivvenSinkLostRecords|RivvenVolumeClaimDeleted|RivvenVolumeDamaged|RivvenWritesRefused"}[3m]))
            or (:rivven_operator_absent:max{namespace=~".*"} or max_over_time(:rivven_operator_absent:max{namespace=~".*"}[10m])
            and on () (ALERTS{alertstate="pending",alertname=~"RivvenBackupGaps|RivvenDiskAlmostFull|RivvenDiskFullSoon|RivvenNodeDown|RivvenPartitionOffline|RivvenRecordsAtRisk|RivvenRecordsGone|RivvenRecordsNotSaved|RivvenSinkLostRecords|RivvenVolumeClaimDeleted|RivvenVolumeDamaged|RivvenWritesRefused"}
            or (((max by (namespace, name, broker) (rivven_broker_volume_used_bytes) / (max
            by (namespace, name, broker) (rivven_broker_volume_used_bytes) + (min by (namespace,
            name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.95) or (predict_linear((min by (namespace,
            name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes))[10m:1m], 1800) < 0 and (max by (namespace, name,
            broker) (rivven_broker_volume_used_bytes) / (max by (namespace, name, broker) (rivven_broker_volume_used_bytes)
            + (min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes
            - rivven_broker_volume_used_bytes)))) > 0.6 < 1)) unless on () ALERTS{alertstate="firing",alertname=~"RivvenBackupGaps|RivvenDiskAlmostFull|RivvenDiskFullSoon|RivvenNodeDown|RivvenPartitionOffline|RivvenRecordsAtRisk|RivvenRecordsGone|RivvenRecordsNotSaved|RivvenSinkLostRecords|RivvenVolumeClaimDeleted|RivvenVolumeDamaged|RivvenWritesRefused"}))
            and on () ALERTS{alertstate="firing",alertname="RivvenOperatorDown",namespace=~".*"})
          for: 0m
          labels:
            namespace: rivven-system
            severity: critical
    - name: rivven-operator
      rules:
        - alert: RivvenOperatorBlind
          annotations:
            description: Work that depends on them is on hold. A permission is missing, or the
              API server does not answer.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: The Rivven operator cannot read {{ $labels.kind }} objects in namespace
              {{ $labels.namespace }}
          expr: max by (namespace, kind) (max_over_time((rivven_operator_blind == 1)[2m:15s]))
          for: 10m
          labels:
            severity: warning
        - alert: RivvenOperatorFailing
          annotations:
            description: It retries automatically. Its log names the objects and the errors.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: 'The Rivven operator keeps failing to reconcile {{ $labels.kind }} objects:
              {{ $labels.category }}'
          expr: max by (kind, category) (max_over_time((sum by (kind, category) (increase(rivven_operator_reconcile_errors_total{namespace=~".*",category!="conflict"}[30m]))
            > 10)[5m:15s]))
          for: 15m
          labels:
            namespace: rivven-system
            severity: warning
        - alert: RivvenOperatorBug
          annotations:
            description: This is a bug. Report it, with the log of the operator.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: The Rivven operator refused a phase transition of a {{ $labels.kind }}
              from {{ $labels.from }} to {{ $labels.to }}
          expr: max by (kind, from, to) (max_over_time((rivven_operator_illegal_transitions_total{namespace=~".*"}
            > 0)[2m:15s]))
          for: 0m
          labels:
            namespace: rivven-system
            severity: info
