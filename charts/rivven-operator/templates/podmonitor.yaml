{{- $monitor := .Values.metrics.podMonitor }}
{{- if $monitor.enabled }}
{{- $brokers := dict "app" "rivven" "component" "broker" "owner" "cluster" }}
{{- $workers := dict "app" "rivven-connect" "component" "worker" "owner" "connect" }}
{{- range list $brokers $workers }}
---
# The {{ .component }}s of all {{ .owner }}s that this operator looks after.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "rivven-operator.fullname" $ }}-{{ .component }}s
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" $ | nindent 4 }}
    {{- with $monitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- with $.Values.watchNamespaces }}
    matchNames:
      {{- toYaml . | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .app }}
      app.kubernetes.io/component: {{ .component }}
      app.kubernetes.io/managed-by: rivven-operator
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: {{ $monitor.interval | default "30s" }}
      relabelings:
        {{- if eq .component "broker" }}
        # They ask for TLS, each cluster by an authority of its own.
        - action: drop
          sourceLabels: [__meta_kubernetes_pod_annotationpresent_rivven_io_certificate_hash]
          regex: "true"
        {{- end }}
        # As in the metrics of the operator.
        - sourceLabels: [__meta_kubernetes_pod_label_rivven_io_{{ .owner }}]
          targetLabel: name
{{- end }}
{{- end }}
