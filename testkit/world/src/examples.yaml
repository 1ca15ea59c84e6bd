# What `edits` draws from. The examples are valid installations, which together set every field.
examples:
  # Only what is required.
  least:
    cluster: { replicas: 1, version: 0.0.22 }
    connect:
      clusterRef: { name: x }
      sources: [{ name: a, connector: datagen, topic: t }]
    topic: { clusterRef: { name: x } }

  # The features of `most` without their options, so that an object stays while its fields go.
  plain:
    cluster:
      replicas: 1
      version: 0.0.22
      auth: { enabled: true, mechanism: scram, mode: Enforce }
      tls: { enabled: true, issuerRef: { name: ca } }
      externalAccess: { type: LoadBalancer }
      ingress: { host: x.example }
      metrics: { serviceMonitor: true }
    connect:
      clusterRef: { name: x }
      image: bundled
      tls: { enabled: true, issuerRef: { name: ca } }
      settings: { metrics: { serviceMonitor: true } }
      sources: [{ name: a, connector: datagen, topic: t }]
      sinks: [{ name: out, connector: stdout, topics: [t], consumerGroup: g }]
    topic: { clusterRef: { name: x } }

  most:
    cluster:
      <<: &pods
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
              - { weight: 1, preference: { matchExpressions: [{ key: disk, operator: Exists }] } }
        env: [{ name: TZ, value: UTC }]
        imagePullPolicy: Always
        imagePullSecrets: [{ name: pull }]
        inheritedMetadata: { labels: { team: a }, annotations: { owner: a } }
        nodeSelector: { disk: ssd }
        podAnnotations: { note: a }
        podLabels: { tier: a }
        podTemplate: { spec: { hostUsers: false } }
        priorityClassName: high
        resources: { requests: { cpu: 200m, memory: 512Mi }, limits: { memory: 1Gi } }
        securityContext: { runAsUser: 1000, fsGroup: 1000 }
        serviceAccountName: own
        tolerations: [{ key: dedicated, operator: Exists }]
        topologySpreadConstraints: [{ maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway }]
      replicas: 1
      version: 0.0.22
      allowedNamespaces: [team]
      namespaceQuotas: { team: { produceBytesPerSecond: 1048576, consumeBytesPerSecond: 2097152, partitions: 20, storageBytes: 1073741824 } }
      auth:
        enabled: true
        mechanism: scram
        mode: Enforce
        scramSecretName: users
        rbac: { enabled: true, configMapName: roles, names: { team: ["shop.*"] } }
      config:
        defaultPartitions: 2
        idleTimeoutSeconds: 300
        logLevel: debug
        logRetentionBytes: 4000000000
        logRetentionHours: 24
        logSegmentBytes: 10485760
        maxConnectionsPerIp: 500
        maxRequestBytes: 5242880
      externalAccess: { type: LoadBalancer, annotations: { pool: a }, loadBalancerSourceRanges: [192.0.2.0/24] }
      ingress: { host: y.example, className: nginx, tlsSecretName: web, annotations: { route: a } }
      ipFamilyPolicy: PreferDualStack
      # Always open.
      maintenanceWindows: [{ schedule: "0 * * * *", durationMinutes: 120, timeZone: Asia/Tokyo, freeDisk: false }]
      metrics: { serviceMonitor: true, scrapeInterval: 20s, serviceMonitorLabels: { release: a } }
      minReadySeconds: 5
      networkPolicy: { clientsFrom: [team], ingressFrom: [nginx], monitoringFrom: [metrics], istioAmbient: true }
      podDisruptionBudget: { maxUnavailable: 0 }
      rebalance: true
      sidecars:
        proxyEnabled: true
        proxyEnforcesMaxMessageBytes: true
        proxyRefusesTransactions: true
        tlsProxy: { resources: { limits: { memory: 512Mi } } }
        walTrimmer: { resources: { limits: { memory: 128Mi } } }
      storage:
        autoExpand: { atPercent: 70, max: 50Gi }
        deleteExpired: AllTopics
        reclaimPolicy: Delete
        scaleInPolicy: Retain
      terminationGracePeriodSeconds: 90
      tls:
        enabled: true
        issuerRef: { name: other, kind: ClusterIssuer, group: cert-manager.io }
        dnsNames: [y.example]
        onlyDnsNames: true
    connect:
      <<: *pods
      clusterRef: { name: x, namespace: default }
      image: bundled
      replicas: 2
      networkPolicy: { monitoringFrom: [metrics], webhookFrom: [shop] }
      tls: { enabled: true, issuerRef: { name: other, kind: ClusterIssuer, group: cert-manager.io } }
      settings:
        health: { port: 8081 }
        metrics: { port: 9101, serviceMonitor: true, scrapeInterval: 20s, serviceMonitorLabels: { release: a } }
        retry: { initialBackoffMs: 200, maxBackoffMs: 2000, maxRetries: 3 }
        topic: { defaultPartitions: 2, defaultReplicationFactor: 1 }
      sources:
        - { name: a, connector: datagen, topic: t, datagen: { eventsPerSecond: 2, pattern: orders, seed: 1 } }
        - { name: hook, connector: webhook, topic: t, config: { port: 8090 } }
      sinks:
        - name: out
          connector: stdout
          topics: [t]
          consumerGroup: h
          deadLetterTopic: dead
          rateLimit: { eventsPerSecond: 5, burstCapacity: 9 }
          startOffset: timestamp
          startTime: "2020-01-01T00:00:00Z"
          stdout: { format: json, includeMetadata: true }
    topic:
      clusterRef: { name: x }
      acls: [{ principal: "*", operations: [Read] }]
      config:
        cleanupPolicy: compact
        compressionType: zstd
        maxMessageBytes: 2048
        retentionBytes: 1000000000
        retentionMs: 86400000
        segmentBytes: 10485760
      deleteOnRemove: true
      topicLabels: { team: a }

  # What `most` excludes, and the other connectors.
  other:
    cluster:
      replicas: 1
      version: 0.0.22
      image: registry.example/rivven
      auth: { enabled: true, mechanism: mtls, mode: Audit, rbac: { enabled: true } }
      externalAccess: { type: NodePort, withoutLogin: true }
      inheritedMetadata: { labels: { cost: b } }
      securityContext: { assignedByPlatform: true }
      storage:
        size: 20Gi
        deleteExpired: ManagedTopics
        rebuild: { backupRef: { name: b }, mode: Automatic, delaySeconds: 90, onNodeLoss: false }
      tls: { enabled: true, certSecretName: tls, clientCaSecretName: tls }
    connect:
      clusterRef: { name: x }
      image: bundled
      securityContext: { assignedByPlatform: true }
      tls: { enabled: true, certSecretName: client }
      sources:
        - name: a
          connector: postgres-cdc
          topic: t
          configSecretRef: database
          postgresCdc:
            decodingPlugin: pgoutput
            publication: changes
            slotName: slot
            snapshotMode: never
            tables: &tables [{ schema: shop, table: users, topic: u, columns: [id, mail], columnMasks: { mail: x } }]
        - name: b
          connector: mysql-cdc
          topic: t
          configSecretRef: database
          mysqlCdc: { serverId: 7, snapshotMode: initial, tables: *tables }
        - { name: c, connector: mysql-cdc, topic: t, configSecretRef: database, tables: *tables }
        - { name: d, connector: mysql-cdc, topic: t, configSecretRef: database, topicRouting: "cdc.{table}" }
        - name: e
          connector: http
          # No other example creates this topic, because an existing one would keep its partitions.
          topic: polled
          topicConfig: { partitions: 2, replicationFactor: 1 }
          http: { url: "https://shop.example", pollIntervalMs: 5000 }
      sinks:
        - name: out
          connector: s3
          topics: [t]
          consumerGroup: g
          configSecretRef: bucket
          config: { flush_interval_secs: 5 }
          s3:
            bucket: lake
            compression: zstd
            endpoint: https://s3.example
            format: parquet
            partitioning: day
            prefix: p
            region: eu-west-1
        - name: web
          connector: http
          topics: [t]
          consumerGroup: web
          httpSink: { url: "https://shop.example", method: PUT, batchSize: 5, headers: { x-team: a } }
        - name: search
          connector: elasticsearch
          topics: [t]
          consumerGroup: search
          elasticsearch: { index: orders, urls: ["https://search.example"] }
    topic: { clusterRef: { name: x }, partitions: 4 }

  # Without what is on by default.
  disabled:
    cluster:
      replicas: 1
      version: 0.0.22
      metrics: { enabled: false }
      networkPolicy: { enabled: false }
      podDisruptionBudget: { enabled: false }
      sidecars: { proxyDisabled: true }
    connect:
      clusterRef: { name: x }
      image: registry.example/rivven-connect
      version: 0.0.22
      settings: { health: { enabled: false }, metrics: { enabled: false }, topic: { autoCreate: false } }
      sources:
        - { name: a, connector: datagen, topic: t, enabled: false }
        - { name: b, connector: datagen, topic: orders }
        - { name: import, connector: datagen, topic: orders, datagen: { maxEvents: 5 } }
      sinks: [{ name: out, connector: stdout, topics: [t], consumerGroup: g, enabled: false }]
    topic: { clusterRef: { name: x } }

# Edits that are refused, fail, or hold up later ones. Each is corrected before the comparison.
wrong:
  - [/cluster/auth, { enabled: true, mechanism: token, tokenSecretName: users }]
  - [/cluster/config/defaultReplicationFactor, 3]
  - [/cluster/config/minInsyncReplicas, 2]
  - [/cluster/env, [{ name: TOKIO_WORKER_THREADS, value: "0" }]]
  - [/cluster/env, [{ name: A, valueFrom: { secretKeyRef: { name: missing, key: a } } }]]
  - [/cluster/image, registry.example/missing]
  - [/cluster/maintenanceWindows, [{ schedule: "0 3 15 7 *", durationMinutes: 30 }]]
  - [/cluster/metrics/port, 9100]
  - [/cluster/paused, true]
  - [/cluster/replicas, 3]
  - [/cluster/replicas, many]
  - - /cluster/restoreFrom
    - inheritedMetadata: { labels: { team: a }, annotations: { owner: a } }
      podTemplate: { spec: { hostUsers: false } }
      point: 20200101T020000Z
      serviceAccountName: own
      source: { url: "s3://archive/x", claimName: archive, secretName: bucket, useMetadataServer: false }
      topics: { include: [a], exclude: [b] }
      until: "2020-01-01T00:00:00Z"
  - [/cluster/stopped, true]
  - [/cluster/storage/size, 1Gi]
  - [/cluster/storage/storageClassName, fixed]
  - [/cluster/tls, { enabled: true, certSecretName: missing }]
  - [/cluster/version, 0.0.1]
  - [/connect/clusterRef/name, missing]
  - [/connect/env, [{ name: TOKIO_WORKER_THREADS, value: "0" }]]
  - [/connect/image, registry.example/missing]
  - [/connect/paused, true]
  - [/connect/replicas, 0]
  - [/connect/sources, [{ name: a, connector: unknown, topic: t }]]
  - [/connect/tls/clientCaSecretName, missing]
  - [/connect/tls, { enabled: true, dnsNames: [y.example], onlyDnsNames: true }]
  - [/topic/config/minInsyncReplicas, 2]
  - [/topic/partitions, 0]
  - [/topic/replicationFactor, 3]
