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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.0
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.0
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
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.1.0
spec:
  groups:
    - name: rivven-clusters
      rules:
        - alert: RivvenNodeDown
          annotations:
            description: 'Run `kubectl rivven status {{ $labels.name }} --namespace {{ $labels.namespace
              }}`: it says why the broker is down and what to do.'
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-broker-is-down
            summary: Broker {{ $labels.broker }} of cluster {{ $labels.namespace }}/{{ $labels.name
              }} is down
          expr: max by (namespace, name, broker) (rivven_broker_ready) == 0
          for: 5m
          labels:
            severity: critical
        - alert: RivvenPartitionOffline
          annotations:
            description: They take and give no records. Bring back the brokers that hold their
              in-sync replicas.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-broker-is-down
            summary: Partitions of cluster {{ $labels.namespace }}/{{ $labels.name }} have no
              leader
          expr: max by (namespace, name) (rivven_cluster_partitions_offline) > 0
          for: 2m
          labels:
            severity: critical
        - alert: RivvenPartitionUnderReplicated
          annotations:
            description: The next broker that fails may take partitions offline. See the log
              of the broker that is behind, and its disk.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-broker-is-down
            summary: Replicas of cluster {{ $labels.namespace }}/{{ $labels.name }} are out
              of sync
          expr: max by (namespace, name) (rivven_cluster_partitions_under_replicated) > 0
          for: 15m
          labels:
            severity: warning
        - alert: RivvenRecordsGone
          annotations:
            description: Its status names the commands that restore them, or confirm the loss.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#records-are-gone
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} has started without
              its records
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",type="Ready",reason=~"RecordsGone|MembershipLost"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenWritesRefused
          annotations:
            description: Raise storage.size or restart the broker. Delete no records before
              that.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-disk-fills
            summary: Cluster {{ $labels.namespace }}/{{ $labels.name }} refuses writes
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenCluster",type="Ready",reason=~"WritesRefused"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenDiskUsageHigh
          annotations:
            description: Make the volumes larger, or keep records for less time.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-disk-fills
            summary: The volume of broker {{ $labels.broker }} of cluster {{ $labels.namespace
              }}/{{ $labels.name }} is more than 85 % full
          expr: max by (namespace, name, broker) (rivven_broker_volume_used_bytes / rivven_broker_volume_capacity_bytes)
            > 0.85
          for: 10m
          labels:
            severity: warning
        - alert: RivvenDiskAlmostFull
          annotations:
            description: 'Make the volumes larger now: a broker whose disk is full takes no
              more records.'
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-disk-fills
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
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-disk-fills
            summary: How full the volumes of cluster {{ $labels.namespace }}/{{ $labels.name
              }} are is not known
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="VolumesFilling",status="Unknown"})
            == 1
          for: 30m
          labels:
            severity: warning
        - alert: RivvenHighLag
          annotations:
            description: See whether its consumers run. If they do, add some, up to one for
              each partition.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#consumers-are-behind
            summary: Consumer group {{ $labels.group }} of cluster {{ $labels.namespace }}/{{
              $labels.name }} is more than 10000 records behind
          expr: max by (namespace, name, group) (rivven_consumer_lag_records) > 10000
          for: 5m
          labels:
            severity: warning
        - alert: RivvenNotReady
          annotations:
            description: Its status says why. Look up the reason.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#something-is-refused-or-waits
            summary: '{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not Ready'
          expr: max by (kind, namespace, name) (rivven_operator_object_phase{kind!~"RivvenTopic|RivvenBackup|RivvenRestore",phase=~"Pending|Provisioning|Degraded"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenTopicsNotReady
          annotations:
            description: Their status says why. Look up the reason.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#something-is-refused-or-waits
            summary: Topics in namespace {{ $labels.namespace }} are not Ready
          expr: count by (namespace) (rivven_operator_object_phase{kind="RivvenTopic",phase=~"Pending|Provisioning|Degraded"})
            > 0
          for: 15m
          labels:
            severity: warning
        - alert: RivvenBackupFailed
          annotations:
            description: The newest records are not saved. Its status says why.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-backup-is-missing
            summary: 'Backup {{ $labels.namespace }}/{{ $labels.name }} fails or cannot be made:
              {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason!~"BackupRunning|BackupOverdue|RecordsMissing|RecordsGone"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenBackupMissing
          annotations:
            description: The newest records are not saved. See its CronJob, and whether the
              Kubernetes controller manager runs.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} was not made when it
              was due
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason="BackupOverdue"})
            == 1
          for: 5m
          labels:
            severity: warning
        - alert: RivvenBackupGaps
          annotations:
            description: The others are saved. See what the broker went through since the backup
              before.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-backup-is-missing
            summary: Backup {{ $labels.namespace }}/{{ $labels.name }} lacks records that the
              broker has lost
          expr: max by (namespace, name) (rivven_operator_condition{kind="RivvenBackup",type="Ready",reason=~"RecordsMissing|RecordsGone"})
            == 1
          for: 0m
          labels:
            severity: critical
        - alert: RivvenSpecRefused
          annotations:
            description: What ran before goes on. The condition SpecAccepted says what to correct.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#something-is-refused-or-waits
            summary: 'A change of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name
              }} is refused: {{ $labels.reason }}'
          expr: max by (kind, namespace, name, reason) (rivven_operator_condition{type="SpecAccepted",status="False"})
            == 1
          for: 15m
          labels:
            severity: warning
        - alert: RivvenChangeStuck
          annotations:
            description: Its status says what it waits for. Look up the reason.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#something-is-refused-or-waits
            summary: 'A change of cluster {{ $labels.namespace }}/{{ $labels.name }} has waited
              for an hour: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_blocked{kind="RivvenCluster",reason!="OutsideMaintenanceWindow"})
            == 1
          for: 1h
          labels:
            severity: warning
        - alert: RivvenCertificateInvalid
          annotations:
            description: Put a valid one into its Secret, or see why its issuer does not.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#something-is-refused-or-waits
            summary: 'The certificate of cluster {{ $labels.namespace }}/{{ $labels.name }}
              ends soon or cannot be used: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="CertificateValid"})
            == 1
          for: 1h
          labels:
            severity: warning
        - alert: RivvenRetentionOff
          annotations:
            description: Its volumes fill. The condition RetentionEnforced says what to set.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-disk-fills
            summary: 'Old records of cluster {{ $labels.namespace }}/{{ $labels.name }} do not
              free their disk: {{ $labels.reason }}'
          expr: max by (namespace, name, reason) (rivven_operator_condition{type="RetentionEnforced"})
            == 1
          for: 1h
          labels:
            severity: info
        - alert: RivvenRestartAdvised
          annotations:
            description: Restart them when it suits. The condition RestartAdvised says what
              they risk until then.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#a-restart-is-advised
            summary: The brokers of cluster {{ $labels.namespace }}/{{ $labels.name }} lack
              something that a restart brings
          expr: max by (namespace, name) (rivven_operator_condition{type="RestartAdvised"})
            == 1
          for: 1h
          labels:
            severity: info
    - name: rivven-operator
      rules:
        - alert: RivvenOperatorDown
          annotations:
            description: Brokers go on, but nobody repairs them, and all other alerts of Rivven
              are silent. See the pods of the operator.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#the-operator-is-down
            summary: No Rivven operator is at work, or Prometheus does not reach it
          expr: absent(rivven_operator_leader == 1)
          for: 10m
          labels:
            severity: critical
        - alert: RivvenOperatorBlind
          annotations:
            description: It does nothing that depends on them. It lacks a permission, or the
              API server does not answer.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#the-operator-is-down
            summary: The Rivven operator cannot read {{ $labels.kind }} objects in namespace
              {{ $labels.namespace }}
          expr: max by (namespace, kind) (rivven_operator_blind) == 1
          for: 10m
          labels:
            severity: warning
        - alert: RivvenOperatorFailing
          annotations:
            description: It tries again by itself. Its log names the objects and the errors.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#the-operator-is-down
            summary: 'The Rivven operator often fails with {{ $labels.kind }} objects: {{ $labels.category
              }}'
          expr: sum by (kind, category) (increase(rivven_operator_reconcile_errors_total{category!="conflict"}[30m]))
            > 10
          for: 15m
          labels:
            severity: warning
        - alert: RivvenOperatorBug
          annotations:
            description: This is a bug. Report it, with the log of the operator.
            runbook_url: https://github.com/hupe1980/rivven-operator/blob/main/docs/monitoring.md#the-operator-is-down
            summary: The Rivven operator refused a change of phase of a {{ $labels.kind }} from
              {{ $labels.from }} to {{ $labels.to }}
          expr: max by (kind, from, to) (rivven_operator_illegal_transitions_total) > 0
          for: 0m
          labels:
            severity: info
