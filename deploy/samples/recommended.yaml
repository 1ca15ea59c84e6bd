# What we recommend for records that matter. docs/start/production.md explains it.
# Before you apply it, name your storage class and your bucket below, and create the Secret main-backup.
apiVersion: rivven.io/v1alpha1
kind: RivvenCluster
metadata:
  name: main
spec:
  replicas: 1
  version: "0.0.22"
  storage:
    # Name a class with `reclaimPolicy: Retain`. With `Delete`, deleting the namespace deletes all records.
    storageClassName: retained
    size: 50Gi
    # The released broker deletes no old records by itself.
    deleteExpired: ManagedTopics
    # A lost volume is written again from the backup once you confirm that. That is possible as soon as the
    # first backup has succeeded.
    # For the local disk of a node, add `onNodeLoss`: docs/repair/rebuild.md.
    rebuild:
      backupRef:
        name: main
  config:
    # Space is freed by whole segments.
    logSegmentBytes: 268435456
  # The operator creates a CA and a certificate, and renews both.
  tls:
    enabled: true
  auth:
    enabled: true
    mechanism: scram
    rbac:
      enabled: true
  resources:
    requests:
      cpu: 500m
      memory: 2Gi
    limits:
      memory: 2Gi
  maintenanceWindows:
    # Changes that restart the broker wait for this window.
    - schedule: "0 3 * * 0"
      durationMinutes: 60
      timeZone: Europe/Berlin
  networkPolicy:
    # Name the namespace of Prometheus.
    monitoringFrom: [monitoring]
---
# Its application mounts the Secret rivven-main-billing-user: docs/run/applications.md.
apiVersion: rivven.io/v1alpha1
kind: RivvenUser
metadata:
  name: main-billing
spec:
  clusterRef:
    name: main
  groups: [billing]
---
# The login of `kubectl rivven`: docs/run/records.md. Whoever may read the Secret rivven-on-call-user has all rights.
# For a second cluster in this namespace, rename it too. Otherwise both files manage one user, and deleting either
# deletes it.
apiVersion: rivven.io/v1alpha1
kind: RivvenUser
metadata:
  name: on-call
spec:
  clusterRef:
    name: main
  roles: [admin]
---
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: main-orders
spec:
  clusterRef:
    name: main
  topicName: orders
  partitions: 1
  config:
    # Records expire after 30 days.
    retentionMs: 2592000000
  acls:
    - principal: user:main-billing
      operations: [Read, Write]
---
apiVersion: rivven.io/v1alpha1
kind: RivvenBackup
metadata:
  name: main
spec:
  clusterRef:
    name: main
  schedule: "0 2 * * *"
  continuous:
    intervalSeconds: 5
  destination:
    url: s3://BUCKET/main
    # It has the credentials of the bucket: docs/protect/backup.md.
    secretName: main-backup
  retention:
    keepDays: 90
