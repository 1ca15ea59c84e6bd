image:
  # No image is published. Name your registry, or load an image of this name onto the nodes.
  repository: localhost/rivven-operator
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
# The image for backups, restores, the brokers' sidecars and the bundled worker. Empty: the operator's image.
backupImage: ""

nameOverride: ""
fullnameOverride: ""
# Labels of all objects of the chart except the CRDs. For objects that the operator creates, use spec.inheritedMetadata.
commonLabels: {}

# More than one needs leaderElection; the others stand by.
replicas: 1
# Without it, an upgrade stops the old operator before it starts the new one.
leaderElection: true

# Empty: all namespaces, with a ClusterRole. Otherwise a Role in each of these.
watchNamespaces: []
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# How often every object is reconciled from the caches, even if nothing changed.
resyncSeconds: 300
# Set PreferDualStack if pods have IPv6 addresses. The operator then also listens on IPv6, which the nodes' kernel must support.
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
    memory: 256Mi
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# runAsUser and runAsGroup. Without them, the operator runs as the user of its image, 65532, or as the one that the
# platform assigns, as OpenShift does.
securityContext: {}

# What clusters and connectors may use, for Kubernetes clusters that teams share. A trailing * matches any suffix.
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
  # Annotation keys, on any object.
  annotations: ["*"]
  priorityClasses: ["*"]
  # Sidecars and volumes in the pods. The author of a spec can then run any of the images above.
  podTemplate: false
  # ServiceAccounts whose token a podTemplate may mount, as NAMESPACE/NAME.
  serviceAccountTokens: []

admissionPolicy:
  # A ValidatingAdmissionPolicy that restricts the operator to its own objects. auto: if Kubernetes is 1.30 or newer, the
  # ServiceAccount is the chart's, and watchNamespaces is empty. Otherwise true or false.
  enabled: auto
  # Also refuse workloads in kube-system and in the operator's namespace, and backups and restores with annotations that
  # allowed.annotations does not list.
  strict: false

volumeFigures:
  # Read the usage of the brokers' volumes from the kubelets. Adds a ServiceAccount that may read their statistics, and nothing else.
  enabled: false

nodeRecovery:
  # Let the operator read nodes, and read and patch PersistentVolumes. storage.rebuild.onNodeLoss needs it.
  enabled: false

serviceAccount:
  create: true
  # Empty: the name of the Deployment if the chart creates the account, else `default`.
  name: ""
  annotations: {}

crds:
  # Installed and upgraded with the chart.
  enabled: true
  # Kept when the chart is uninstalled: deleting a definition deletes every object of its kind.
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
  # Scrapes the brokers with their proxies, and the workers.
  podMonitor:
    enabled: false
    labels: {}
    interval: 30s
  # Alerts, each with a runbook link.
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    exclude: []
    # Where your copy of this repository can be read. It precedes docs/on-call.md in each runbook link.
    runbookBaseUrl: ""
  # ConfigMaps that the Grafana chart's sidecar loads.
  dashboards:
    enabled: false
    labels: {}

networkPolicy:
  # Admits scrapes and probes only. Egress stays open: the API server has no label to select it by.
  enabled: false
  # NetworkPolicy peers that may scrape the metrics; empty: everybody.
  metricsFrom: []
