image:
  repository: ghcr.io/hupe1980/rivven-operator
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
# The image of backups. Empty: the operator's own, which has the program for them.
backupImage: ""

nameOverride: ""
fullnameOverride: ""
# Of every object of the chart but the custom resource definitions. What clusters and connectors are made of has those of their
# inheritedMetadata.
commonLabels: {}

# More than one needs leaderElection; the others stand by.
replicas: 1
# Without it, an upgrade stops the old operator before it starts the new one.
leaderElection: true

# Empty: all namespaces, with a ClusterRole. Otherwise a Role in each of these, and nothing cluster-wide.
watchNamespaces: []
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# How often every object is looked at again, from caches, even if nothing changed.
resyncSeconds: 300
# PreferDualStack where pods have IPv6 addresses: the operator then listens on IPv6 too, which needs it in the kernel of the nodes.
ipFamilyPolicy: SingleStack
# error, warn, info, debug, trace, or directives as in RUST_LOG.
logLevel: info
# text or json
logFormat: text
extraEnv: []

resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 128Mi
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# null: not set, so that the platform assigns them, as OpenShift does.
securityContext:
  runAsUser: 65532
  runAsGroup: 65532

# What clusters and connectors may ask for, where teams share this Kubernetes. A * at the end stands for whatever follows.
allowed:
  # An Ingress for the HTTP API. Without it, the operator may not create any.
  ingress: true
  # Services of type LoadBalancer and NodePort.
  externalAccess: true
  # Certificates of cert-manager. Without it, the operator may neither read nor write any.
  issuers: true
  # ServiceMonitors. Without it, the operator may not create any.
  serviceMonitors: true
  images: ["*"]
  # Names of annotations, of whatever object.
  annotations: ["*"]
  priorityClasses: ["*"]

admissionPolicy:
  # A ValidatingAdmissionPolicy that holds the operator to its own objects. auto: if Kubernetes is 1.30 or newer, the
  # ServiceAccount is the chart's, and watchNamespaces is empty. Otherwise true or false.
  enabled: auto
  # Also refuse workloads in kube-system and in the operator's namespace, and backups and restores with annotations that
  # allowed.annotations does not list.
  strict: false

volumeFigures:
  # Ask the kubelets how full the brokers' volumes are. Adds a ServiceAccount that may read their statistics, and nothing else.
  enabled: false

serviceAccount:
  create: true
  # Empty: the name of the release if created here, else `default`.
  name: ""
  annotations: {}

crds:
  # Installed and upgraded with the chart.
  enabled: true
  # Kept when the chart is uninstalled: deleting a definition deletes every cluster, topic and connector with it.
  keep: true
  # ClusterRoles rivven-view, rivven-edit and rivven-admin, which add to Kubernetes' own view, edit and admin.
  roles: true

metrics:
  service:
    annotations: {}
  serviceMonitor:
    enabled: false
    labels: {}
    interval: 30s
    scrapeTimeout: 10s
  # Scrapes the brokers.
  podMonitor:
    enabled: false
    labels: {}
    interval: 30s
  # Alerts, each with what to do.
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    exclude: []
  # ConfigMaps that the Grafana chart's sidecar loads.
  dashboards:
    enabled: false
    labels: {}

networkPolicy:
  # Admits scrapes and probes only. Egress stays open: the API server has no label to select it by.
  enabled: false
  # NetworkPolicy peers that may scrape the metrics; empty: everybody.
  metricsFrom: []
