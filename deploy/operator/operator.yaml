# Generated from charts/rivven-operator by `cargo xtask generate`; do not edit.
---
apiVersion: v1
kind: Namespace
metadata:
  name: rivven-system
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Source: rivven-operator/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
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
automountServiceAccountToken: false
---
# Source: rivven-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rivven-operator
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
rules:
  # patch: finalizers and annotations; the spec is the user's.
  - apiGroups: [rivven.io]
    resources: [rivvenbackups, rivvenclusters, rivvenconnects, rivvenrestores, rivventopics, rivvenusers]
    verbs: [get, list, watch, patch]
  - apiGroups: [rivven.io]
    resources: [rivvenbackups/status, rivvenclusters/status, rivvenconnects/status, rivvenrestores/status, rivventopics/status, rivvenusers/status]
    verbs: [patch]
  # delete: a StatefulSet is replaced, without its pods, when its volume template changes. patch: its size, and notes on it.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, update, patch, delete]
  # Workers. delete: one that runs no connector any more.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, update, delete]
  # Workers that end by themselves, backups, restores and checks of changed pods. delete: one whose source changed or is wanted no more.
  # patch: suspends one whose work is done, if an injected container keeps it from ending.
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, patch, delete]
  # Backups by schedule. delete: when the schedule is taken out.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch, create, update, delete]
  # Only where one is asked for. delete: when it is not any more.
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [get, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [create, update]
  # get: a foreign object of a needed name carries no label of ours, so no watch shows it.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, update]
  # delete: what lets clients from outside in goes when it is switched off, or its broker is gone.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [get, list, watch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [create, update]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, update]
  # Brokers are restarted by eviction, so that disruption budgets hold. delete: brokers that no StatefulSet keeps any more,
  # of a cluster that is deleted while its StatefulSet is being replaced. create: only as a dry run, which shows whether a changed
  # pod would be admitted. patch: two annotations of a broker and one of a backup, and the deadline of a Job's pod that has failed but does not end.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  # get: one of a needed name that carries no label of ours. create: that of a single broker, before its
  # StatefulSet. patch: growing. delete: the volume of a broker that has left for good.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  # Only those that a spec names are read; create is for the operator's own, update for those of workers. Neither list nor
  # watch.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update]
  # What is asked of cert-manager, where a cluster names an issuer.
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, update]
  # list: why a pod or a volume is not made stands nowhere else. Those of one object are read while one is missing; no watch.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch, list]
---
# Source: rivven-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: rivven-operator
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: rivven-operator
subjects:
  - kind: ServiceAccount
    name: rivven-operator
    namespace: "rivven-system"
---
# Source: rivven-operator/templates/leader-election.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: rivven-operator-leader-election
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [rivven-operator]
    verbs: [get, update]
  # A name cannot be demanded of what does not exist yet.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: rivven-operator/templates/leader-election.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: rivven-operator-leader-election
  namespace: "rivven-system"
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: rivven-operator-leader-election
subjects:
  - kind: ServiceAccount
    name: rivven-operator
    namespace: "rivven-system"
---
# Source: rivven-operator/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: rivven-operator-metrics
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
  type: ClusterIP
  ipFamilyPolicy: SingleStack
  selector:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
  ports:
    - name: metrics
      port: 8080
      targetPort: metrics
---
# Source: rivven-operator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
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
  replicas: 1
  strategy:
    # A standby is ready, so the new one is there before the old one goes and hands over the Lease.
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: rivven-operator
      app.kubernetes.io/instance: "rivven-operator"
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/component: operator
        app.kubernetes.io/instance: rivven-operator
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: rivven-operator
        app.kubernetes.io/part-of: rivven
        app.kubernetes.io/version: 0.3.0
        helm.sh/chart: rivven-operator-0.3.0
        rivven.io/operator: "true"
    spec:
      serviceAccountName: rivven-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      # The operator is gone within 5 s of SIGTERM, the Lease released.
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: localhost/rivven-operator:0.3.0
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: METRICS_ADDR
              value: "0.0.0.0:8080"
            - name: HEALTH_ADDR
              value: "0.0.0.0:8081"
            - name: LEADER_ELECTION
              value: "true"
            - name: LEASE_NAME
              value: rivven-operator
            - name: WATCH_NAMESPACE
              value: ""
            - name: BROKER_ACCESS
              value: direct
            - name: CLUSTER_DOMAIN
              value: cluster.local
            - name: RESYNC_SECONDS
              value: "300"
            - name: BACKUP_IMAGE
              value: "localhost/rivven-operator:0.3.0"
            - name: ALLOWED
              value: '{"annotations":["*"],"externalAccess":true,"images":["*"],"ingress":true,"issuers":true,"priorityClasses":["*"],"serviceMonitors":true}'
            - name: RUST_LOG
              value: "info"
            - name: LOG_FORMAT
              value: text
          ports:
            - name: metrics
              containerPort: 8080
            - name: health
              containerPort: 8081
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            initialDelaySeconds: 10
            periodSeconds: 20
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 10m
              memory: 32Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
# Source: rivven-operator/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rivven-view
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [rivven.io]
    resources: ["rivvenbackups","rivvenclusters","rivvenconnects","rivvenrestores","rivventopics","rivvenusers"]
    verbs: ["get","list","watch"]
---
# Source: rivven-operator/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rivven-edit
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [rivven.io]
    resources: ["rivvenbackups","rivvenconnects","rivvenconnects/scale","rivvenrestores","rivventopics","rivvenusers"]
    verbs: ["create","update","patch","delete","deletecollection"]
---
# Source: rivven-operator/templates/roles.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rivven-admin
  labels:
    app.kubernetes.io/name: rivven-operator
    app.kubernetes.io/instance: "rivven-operator"
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/part-of: rivven
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: rivven-operator-0.3.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [rivven.io]
    resources: ["rivvenclusters","rivvenclusters/scale"]
    verbs: ["create","update","patch","delete","deletecollection"]
