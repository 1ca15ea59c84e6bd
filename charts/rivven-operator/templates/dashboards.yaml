{{- with .Values.metrics.dashboards }}
{{- if .enabled }}
{{- $labels := merge (deepCopy (.labels | default dict)) (dict "grafana_dashboard" "1") }}
{{- range $file, $content := $.Files.Glob "files/monitoring/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rivven-operator.fullname" $ }}-{{ base $file | trimSuffix ".json" | trimPrefix "rivven-" }}-dashboard
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" $ | nindent 4 }}
    {{- toYaml $labels | nindent 4 }}
data:
  {{ base $file }}: {{ $.Files.Get $file | fromJson | toJson | quote }}
{{- end }}
{{- end }}
{{- end }}
