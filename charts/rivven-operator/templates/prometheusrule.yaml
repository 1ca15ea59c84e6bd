{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $exclude := .exclude | default list }}
{{- $base := .runbookBaseUrl | default "" | trimSuffix "/" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "rivven-operator.fullname" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- range ($.Files.Get "files/monitoring/rules.yaml" | fromYaml).groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert $exclude) }}
        {{- if and $base .annotations }}
        {{- $_ := set .annotations "runbook_url" (printf "%s/%s" $base .annotations.runbook_url) }}
        {{- end }}
        {{- if and .labels .labels.namespace }}
        {{- $_ := set .labels "namespace" $.Release.Namespace }}
        {{- end }}
        {{- /* A scrape job may set no namespace. */}}
        {{- $_ := set . "expr" (replace `namespace=~".*"` (printf `namespace=~"%s|"` $.Release.Namespace) .expr) }}
        - {{ toYaml . | nindent 10 | trim }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}
