# What `effects` tries besides the examples and the wrong edits in `testkit/world/src/examples.yaml`.

# The other three kinds, by the example that they belong to. Together they set every field.
examples:
  least:
    backup: { clusterRef: { name: x }, destination: { url: "s3://archive/x" } }
    restore: { clusterRef: { name: x }, source: { url: "s3://archive/x" } }
  plain:
    user: { clusterRef: { name: x } }
  most:
    user:
      clusterRef: { name: x, namespace: default }
      groups: [billing]
      inheritedMetadata: &metadata { labels: { app: b }, annotations: { note: b } }
      passwordSecretRef: { name: bucket, key: secret_access_key }
      quota: { produceBytesPerSecond: 1048576, consumeBytesPerSecond: 2097152 }
      roles: [producer]
      rotationGraceSeconds: 60
    backup:
      <<: &jobs
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
              - { weight: 2, preference: { matchExpressions: [{ key: jobs, operator: Exists }] } }
        clusterRef: { name: x }
        inheritedMetadata: *metadata
        nodeSelector: { pool: jobs }
        podTemplate: { spec: { hostUsers: false } }
        priorityClassName: low
        resources: { limits: { memory: 256Mi } }
        securityContext: { runAsUser: 1000, fsGroup: 1000 }
        serviceAccountName: own
        tolerations: [{ key: jobs, operator: Exists }]
        topics: { include: ["o*"], exclude: [old] }
      continuous: { intervalSeconds: 9 }
      destination: &bucket { url: "s3://archive/x", secretName: bucket, useMetadataServer: true }
      readBackMiBPerDay: 64
      retention: { keepDays: 7, keepLast: 3 }
      schedule: "0 3 15 7 *"
      timeZone: Asia/Tokyo
    restore:
      <<: *jobs
      dryRun: true
      point: 20200101T020000Z
      rename: { orders: restored.orders }
      source: *bucket
  disabled:
    backup:
      clusterRef: { name: x }
      destination: &folder { url: "file:///x", claimName: archive }
      schedule: "0 3 15 7 *"
      securityContext: { assignedByPlatform: true }
    restore:
      clusterRef: { name: x }
      securityContext: { assignedByPlatform: true }
      source: *folder
      until: "2020-01-01T00:00:00Z"

# A field with one of these names and values turns off other fields of its block.
switches:
  assignedByPlatform: true
  autoCreate: false
  enabled: false
  proxyDisabled: true
  serviceMonitor: false

# Further edits, mostly of a field whose switch is elsewhere: the example, what is prepared in it, and the edit.
edits:
  - [least, {}, /cluster/auth/tokenSecretName, users]
  - [least, {}, /cluster/config/logRetentionBytes, 4000000000]
  - [least, { /cluster/storage/deleteExpired: Never }, /cluster/config/logRetentionHours, 24]
  - [least, {}, /cluster/restoreFrom, { source: { url: "s3://archive/x" } }]
  - [least, { /cluster/image: "localhost/rivven:0.0.22", /cluster/version: null }, /cluster/version, 0.0.99]
  - [least, { /cluster/storage/rebuild/backupRef/name: b }, /cluster/storage/rebuild/delaySeconds, 900]
  - [least, { /cluster/tls/enabled: true }, /cluster/tls/dnsNames, ["*.internal"]]
  - [least, {}, /topic/config/retentionMs, 3600000]
  - [least, {}, /backup/timeZone, Asia/Tokyo]
  - [most, {}, /backup/suspend, true]
  - [plain, {}, /connect/version, 0.0.22]
  - [plain, { /connect/networkPolicy: {} }, /connect/networkPolicy/webhookFrom, [shop]]
  - [plain, {}, /connect/sinks/0/rateLimit/burstCapacity, 9]
  - [other, {}, /connect/sources/2/mysqlCdc/tables, [{ schema: shop, table: cards }]]
  - [plain, {}, /user/groups, [billing]]
  - [plain, {}, /user/roles, [producer]]

# The values of annotations for which "1" will not do. Each flag is also tried with "true".
annotations:
  rivven.io/capabilities: health_split=true
  rivven.io/confirm-gaps: gap-1
  rivven.io/confirm-loss: 20200101T020000Z
  rivven.io/rebuild: latest
  rivven.io/restart-now: another
