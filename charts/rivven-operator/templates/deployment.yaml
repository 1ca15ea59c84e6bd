{{- if and (gt (int .Values.replicas) 1) (not .Values.leaderElection) }}
{{- fail "replicas > 1 needs leaderElection: without it, every replica would write" }}
{{- end }}
{{- include "rivven-operator.refuseSecondOperator" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "rivven-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  strategy:
    {{- if .Values.leaderElection }}
    # A standby is ready, so the new one is there before the old one goes and hands over the Lease.
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    {{- else }}
    # Nothing else keeps the old one and the new one from writing at the same time.
    type: Recreate
    {{- end }}
  selector:
    matchLabels:
      {{- include "rivven-operator.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- /* The chart's own win: the selector needs them. */}}
        {{- merge (include "rivven-operator.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
        {{- /* By this the brokers' NetworkPolicies let the operator in, whatever it is called. */}}
        rivven.io/operator: "true"
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "rivven-operator.serviceAccountName" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # The operator is gone within 5 s of SIGTERM, the Lease released.
      terminationGracePeriodSeconds: 10
      securityContext:
        {{- include "rivven-operator.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "rivven-operator.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
              value: {{ printf "%s:8080" (include "rivven-operator.everywhere" .) | quote }}
            - name: HEALTH_ADDR
              value: {{ printf "%s:8081" (include "rivven-operator.everywhere" .) | quote }}
            - name: LEADER_ELECTION
              value: {{ .Values.leaderElection | quote }}
            - name: LEASE_NAME
              value: {{ include "rivven-operator.fullname" . }}
            - name: WATCH_NAMESPACE
              value: {{ join "," .Values.watchNamespaces | quote }}
            - name: BROKER_ACCESS
              value: direct
            - name: CLUSTER_DOMAIN
              value: {{ .Values.clusterDomain }}
            - name: RESYNC_SECONDS
              value: {{ .Values.resyncSeconds | quote }}
            - name: BACKUP_IMAGE
              value: {{ .Values.backupImage | default (include "rivven-operator.image" .) | quote }}
            {{- with .Values.allowed }}
            - name: ALLOWED
              value: {{ omit . "podTemplate" "serviceAccountTokens" | toJson | squote }}
            {{- if .podTemplate }}
            - name: ALLOW_POD_TEMPLATE
              value: "true"
            {{- end }}
            {{- with .serviceAccountTokens }}
            - name: ALLOWED_TOKENS
              value: {{ join "," . | quote }}
            {{- end }}
            {{- end }}
            {{- if .Values.volumeFigures.enabled }}
            - name: VOLUME_FIGURES_ACCOUNT
              value: {{ include "rivven-operator.fullname" . }}-volume-figures
            {{- end }}
            {{- if (.Values.nodeRecovery).enabled }}
            - name: NODE_RECOVERY
              value: "true"
            {{- end }}
            - name: RUST_LOG
              value: {{ .Values.logLevel | quote }}
            - name: LOG_FORMAT
              value: {{ .Values.logFormat }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- include "rivven-operator.securityContext" . | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
