# One released broker with mutual TLS from cert-manager. It has no backup and no logins, so start a new
# cluster from recommended.yaml instead.
apiVersion: rivven.io/v1alpha1
kind: RivvenCluster
metadata:
  name: events
  namespace: default
spec:
  replicas: 1
  # To pin the image, write it as ghcr.io/hupe1980/rivvend:0.0.22@DIGEST. This prints the digest:
  # skopeo inspect --format '{{.Digest}}' docker://ghcr.io/hupe1980/rivvend:0.0.22
  image: ghcr.io/hupe1980/rivvend
  version: "0.0.22"
  storage:
    size: 100Gi
    # The released broker deletes no old records by itself.
    deleteExpired: ManagedTopics
    # Needs `volumeFigures.enabled` of the operator's chart, and a storage class that can expand.
    autoExpand:
      atPercent: 80
      max: 400Gi
  config:
    # Space is freed by whole segments.
    logSegmentBytes: 268435456
  tls:
    enabled: true
    # The Issuer at the end of this file. Certificates are renewed without a restart.
    issuerRef:
      name: rivven-ca
    # Clients must present a certificate of the CA in this Secret.
    clientCaSecretName: rivven-ca
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
    limits:
      memory: 2Gi
  maintenanceWindows:
    # Changes that restart the broker wait for this window.
    - schedule: "0 3 * * 0"
      durationMinutes: 60
      timeZone: Europe/Berlin
  networkPolicy:
    # The namespace of Prometheus.
    monitoringFrom: [monitoring]
---
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: payments
  namespace: default
spec:
  clusterRef:
    name: events
  partitions: 6
  config:
    # 30 days.
    retentionMs: 2592000000
---
apiVersion: rivven.io/v1alpha1
kind: RivvenConnect
metadata:
  name: payments
  namespace: default
spec:
  clusterRef:
    name: events
  tls:
    enabled: true
    issuerRef:
      name: rivven-ca
  # Workers have no requests or limits by default. Their memory grows with the number of busy connectors.
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 256Mi
  sinks:
    # Replace this sink with yours: it writes every record to the worker's log.
    - name: log
      connector: stdout
      topics: [payments]
      consumerGroup: log
---
# The CA, which needs cert-manager. Leave these three objects out if you have an Issuer rivven-ca already.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
  namespace: default
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: rivven-ca
  namespace: default
spec:
  isCA: true
  commonName: rivven-ca
  secretName: rivven-ca
  # By default, the CA would get a new key every 60 days, which locks out all clients.
  duration: 87600h
  privateKey:
    rotationPolicy: Never
  issuerRef:
    name: self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: rivven-ca
  namespace: default
spec:
  ca:
    secretName: rivven-ca
