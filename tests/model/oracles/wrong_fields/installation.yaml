# The specs of a working installation.
specs:
  RivvenCluster:
    replicas: 1
    version: 0.0.22
    auth: { enabled: true, mechanism: scram, mode: Enforce, rbac: { enabled: true } }
  RivvenTopic:
    clusterRef: { name: x }
    acls: [{ principal: "user:app", operations: [Read] }]
  RivvenUser:
    clusterRef: { name: x }
    inheritedMetadata: { labels: { team: a } }
    passwordSecretRef: { name: database, key: password }
    roles: [producer]
  RivvenConnect:
    clusterRef: { name: x }
    image: bundled
    sources:
      - name: shop
        connector: postgres-cdc
        topic: changes
        configSecretRef: database
        tables: [{ schema: public, table: users, columnMasks: { mail: x } }]
    sinks: [{ name: out, connector: stdout, topics: [changes], consumerGroup: g }]
  RivvenBackup:
    clusterRef: { name: x }
    destination: { url: "s3://archive/x" }
    schedule: "0 3 * * *"
    continuous: {}
  RivvenRestore:
    clusterRef: { name: x }
    source: { url: "s3://archive/x" }
    topics: { exclude: [changes] }

# By the name of a field, where its type does not give a wrong value.
wrong:
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{ matchExpressions: [{ key: misspelled, operator: Exists }] }]
  env: [{ name: A, valueFrom: { secretKeyRef: { name: misspelled, key: a } } }]
  image: localhost/misspelled
  nodeSelector: { pool: misspelled }
  replicas: 1000
  resources: { requests: { memory: 1Ti } }
  tolerations: [{ key: misspelled, operator: Exists }]
  topologySpreadConstraints: [{ maxSkew: 1, topologyKey: misspelled, whenUnsatisfiable: DoNotSchedule }]
