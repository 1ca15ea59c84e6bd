# Generated from charts/rivven-operator by `cargo xtask generate`; do not edit.
---
# Source: rivven-operator/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: rivven-operator
  namespace: rivven-system
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: rivven-operator
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.1.1"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.1
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: rivven-operator
      app.kubernetes.io/instance: rivven-operator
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
  namespace: rivven-system
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: rivven-operator
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.1.1"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.1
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
# Source: rivven-operator/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: rivven-operator
  namespace: rivven-system
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: rivven-operator
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.1.1"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.1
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
          expr: max by (namespace, name, broker) (rivven_broker_ready) == 0
          for: 5m
          labels:
            severity: critical
        - alert: RivvenPartitionOffline
          annotations:
            description: They cannot be read or written. Bring back the brokers that hold their
              in-sync replicas.
            runbook_url: docs/on-call.md#no-records-are-accepted
            summary: Partitions of cluster {{ $labels.namespace }}/{{ $labels.name }} have no
              leader
          expr: max by (namespace, name) (rivven_cluster_partitions_offline) > 0
          for: 2m
          labels:
            severity: critical
        - alert: RivvenPartitionUnderReplicated
          annotations:
            description: Another broker failure may take partitions offline. Check the log and
              the disk of the lagging broker.
            runbook_url: docs/on-call.md#no-records-are-accepted
            summary: Replicas of cluster {{ $labels.namespace }}/{{ $labels.name }} are out
              of sync
          expr: max by (namespace, name) (rivven_cluster_partitions_under_replicated) > 0
          for: 15m
          labels:
            severity: warning
        - alert: RivvenRecordsGone
          annotations:
            description: Its status names the commands that restore them, or confirm the loss.
            runbook_url: docs/on-call.md#records-are-lost
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} has started without
              its records
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",type="Ready",reason=~"RecordsGone|MembershipLost"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenWritesRefused
          annotations:
            description: Its disk is full or fails. Raise storage.size, and read the cluster's
              status before you delete records.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} refuses writes
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",type="Ready",reason=~"WritesRefused"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenDiskUsageHigh
          annotations:
            description: Raise storage.size, or shorten the retention before the disk is full.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} is more than 85 % full
          expr: max by (namespace, name, broker) (rivven_broker_volume_used_bytes / rivven_broker_volume_capacity_bytes)
            > 0.85
          for: 10m
          labels:
            severity: warning
        - alert: RivvenDiskAlmostFull
          annotations:
            description: Raise storage.size now. A broker with a full disk refuses writes.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} is more than 95 % full
          expr: max by (namespace, name, broker) (rivven_broker_volume_used_bytes / rivven_broker_volume_capacity_bytes)
            > 0.95
          for: 5m
          labels:
            severity: critical
        - alert: RivvenDiskUsageUnknown
          annotations:
            description: A disk may fill without an alert. The condition VolumesFilling of the
              cluster says what cannot be read.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: The disk usage of cluster {{ $labels.namespace }}/{{ $labels.name }} is
              unknown
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="VolumesFilling",status="Unknown"})
            == 1
          for: 30m
          labels:
            severity: warning
        - alert: RivvenHighLag
          annotations:
            description: Check that its consumers are running. If they are, add more, up to
              one per partition.
            runbook_url: docs/on-call.md#consumers-are-behind
            summary: Consumer group {{ $labels.group }} of cluster {{ $labels.namespace }}/{{
              $labels.name }} is more than 10000 records behind
          expr: max by (namespace, name, group) (rivven_consumer_lag_records) > 10000 unless
            on (namespace, name) rivven_operator_condition{type="RecordsLost"}
          for: 5m
          labels:
            severity: warning
        - alert: RivvenNotReady
          annotations:
            description: Run `kubectl get rivven --namespace {{ $labels.namespace }} -o wide`
              for the cause.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not Ready'
          expr: max by (kind, namespace, name) (rivven_operator_object_phase{kind!~"RivvenTopic|RivvenBackup|RivvenRestore",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenTopicsNotReady
          annotations:
            description: Run `kubectl get rivventopics --namespace {{ $labels.namespace }} -o
              wide` for the cause.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: Topics in namespace {{ $labels.namespace }} are not Ready
          expr: count by (namespace) (rivven_operator_object_phase{kind="RivvenTopic",phase=~"Pending|Provisioning|Degraded"}
            unless on (kind, namespace, name) rivven_operator_condition{type="Ready",reason=~"Stopped|ClusterStopped"})
            > 0
          for: 15m
          labels:
            severity: warning
        - alert: RivvenBackupFailed
          annotations:
            description: The newest records are not saved. Its status says why.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: 'Backup {{ $labels.namespace }}/{{ $labels.name }} has failed or cannot
              start: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason!~"BackupBehind|ClusterStopped|BackupRunning|BackupOverdue|RecordsMissing|RecordsGone"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenBackupMissing
          annotations:
            description: The newest records are not saved. Its status says whether a run hangs
              or none has started.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} is overdue
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason="BackupOverdue"})
            == 1
          for: 5m
          labels:
            severity: warning
        - alert: RivvenBackupGaps
          annotations:
            description: All other records are saved. Check whether the broker crashed or lost
              its volume since the previous backup.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} lacks records that the
              broker has lost
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason=~"RecordsMissing|RecordsGone"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenRecordsNotSaved
          annotations:
            description: No restore has them. The condition ArchiveComplete names them, and
              the command that confirms the loss.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Records expired before backup {{ $labels.namespace }}/{{ $labels.name }}
              had saved them
          expr: max by (namespace, name) (rivven_operator_condition{type="ArchiveComplete",status="False"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenBackupBehind
          annotations:
            description: A disk failure would lose the unsaved records. The status of the backup
              has the cause.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Continuous backup {{ $labels.namespace }}/{{ $labels.name }} is more than
              two minutes behind
          expr: max by (namespace, name) (rivven_backup_behind_seconds) > 120
          for: 2m
          labels:
            severity: warning
        - alert: RivvenRecordsLost
          annotations:
            description: The condition RecordsLost names what may be missing. No record expires
              until you acknowledge it.
            runbook_url: docs/on-call.md#records-are-lost
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} was rebuilt from its
              backup, or has unreadable records
          expr: max by (namespace, name) (rivven_operator_condition{type="RecordsLost"}) ==
            1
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
          expr: max by (kind, namespace, name, reason) (rivven_operator_condition{type="SpecAccepted",status="False"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenChangeStuck
          annotations:
            description: status.blockedBy says what it is waiting for.
            runbook_url: docs/on-call.md#a-rollout-has-stopped
            summary: 'A change of cluster {{ $labels.namespace }}/{{ $labels.name }} has waited
              for an hour: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_blocked{kind="RivvenCluster",reason!="OutsideMaintenanceWindow"})
            == 1
          for: 1h
          labels:
            severity: warning
        - alert: RivvenCertificateInvalid
          annotations:
            description: Put a valid certificate into its Secret, or check its issuer.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: 'The certificate of cluster {{ $labels.namespace }}/{{ $labels.name }}
              expires soon or is invalid: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="CertificateValid"})
            == 1
          for: 1h
          labels:
            severity: warning
        - alert: RivvenRetentionOff
          annotations:
            description: Its volumes will fill up. The condition RetentionEnforced says what
              to do.
            runbook_url: docs/on-call.md#a-disk-is-full
            summary: 'Retention frees no disk space in cluster {{ $labels.namespace }}/{{ $labels.name
              }}: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="RetentionEnforced"})
            == 1
          for: 1h
          labels:
            severity: info
        - alert: RivvenSinkBehind
          annotations:
            description: Fix or start the sink, or raise the retention. The condition SinksKeepUp
              names the sink, the topic and the time.
            runbook_url: docs/on-call.md#a-sink-loses-records
            summary: A sink of RivvenConnect {{ $labels.namespace }}/{{ $labels.name }} is about
              to lose records to retention
          expr: max by (namespace, name) (rivven_operator_condition{type="SinksKeepUp"}) ==
            1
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
          expr: max by (namespace, name) (rivven_operator_condition{type="RecordsDelivered"})
            == 1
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
          expr: max by (namespace, name) (rivven_operator_condition{type="ConsumerGroupsDistinct"})
            == 1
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
          expr: max by (namespace, name) (rivven_operator_condition{type="TablesInSync"}) ==
            1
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
          expr: max by (namespace, source) (increase(rivven_connect_source_verify_differences_total[1h]))
            > 0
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
          expr: max by (namespace, name) (rivven_operator_condition{type="ConnectorsHealthy"})
            == 1
          for: 5m
          labels:
            severity: warning
        - alert: RivvenRetentionWaits
          annotations:
            description: The volume fills until the backup works again. The condition ExpiredRecordsSaved
              names it.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Retention in cluster {{ $labels.namespace }}/{{ $labels.name }} waits for
              a continuous backup
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",reason="WaitingForBackup"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenUnsavedRecordsDeleted
          annotations:
            description: The volume is filling. Raise storage.size, and fix the backup that
              the condition ExpiredRecordsSaved names.
            runbook_url: docs/on-call.md#a-backup-is-missing
            summary: Retention in cluster {{ $labels.namespace }}/{{ $labels.name }} deletes
              records that its continuous backup has not saved
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",reason="UnsavedRecordsDeleted"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenWalNotTrimmed
          annotations:
            description: The broker may not start again after a kill. The condition WalTrimmed
              says why its sidecar does not run.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: The write-ahead log of cluster {{ $labels.namespace }}/{{ $labels.name
              }} grows
          expr: max by (namespace, name) (rivven_operator_condition{type="WalTrimmed",status="False"})
            == 1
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
          expr: max by (namespace, name) (rivven_operator_condition{type="VolumeIntact",status="False"})
            == 1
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
          expr: max by (namespace, name) (rivven_operator_condition{reason=~"VolumeUnchecked|ClientsUnprotected"})
            == 1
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
          expr: max by (namespace, name, reason) (rivven_operator_condition{type=~"FilesAvailable|TransactionsAvailable"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenRestartAdvised
          annotations:
            description: Restart them when convenient. The condition RestartAdvised names the
              risk until then.
            runbook_url: docs/on-call.md#something-is-not-ready
            summary: The brokers of cluster {{ $labels.namespace }}/{{ $labels.name }} need
              a restart to get a fix
          expr: max by (namespace, name) (rivven_operator_condition{type="RestartAdvised"})
            == 1
          for: 1h
          labels:
            severity: info
    - name: rivven-operator
      rules:
        - alert: RivvenOperatorDown
          annotations:
            description: Brokers keep running, but nothing is repaired and no other Rivven alert
              can fire. Check the operator pods.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: No Rivven operator is active, or Prometheus cannot scrape it
          expr: absent(rivven_operator_leader == 1)
          for: 10m
          labels:
            severity: critical
        - alert: RivvenOperatorBlind
          annotations:
            description: Work that depends on them is on hold. A permission is missing, or the
              API server does not answer.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: The Rivven operator cannot read {{ $labels.kind }} objects in namespace
              {{ $labels.namespace }}
          expr: max by (namespace, kind) (rivven_operator_blind) == 1
          for: 10m
          labels:
            severity: warning
        - alert: RivvenOperatorFailing
          annotations:
            description: It retries automatically. Its log names the objects and the errors.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: 'The Rivven operator keeps failing to reconcile {{ $labels.kind }} objects:
              {{ $labels.category }}'
          expr: sum by (kind, category) (increase(rivven_operator_reconcile_errors_total{category!="conflict"}[30m]))
            > 10
          for: 15m
          labels:
            severity: warning
        - alert: RivvenOperatorBug
          annotations:
            description: This is a bug. Report it, with the log of the operator.
            runbook_url: docs/on-call.md#the-operator-is-down
            summary: The Rivven operator refused a phase transition of a {{ $labels.kind }}
              from {{ $labels.from }} to {{ $labels.to }}
          expr: max by (kind, from, to) (rivven_operator_illegal_transitions_total) > 0
          for: 0m
          labels:
            severity: info
