{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rivven-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rivven-operator.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Probes come from the node, which no selector matches.
    - ports:
        - port: health
    - ports:
        - port: metrics
      {{- with .Values.networkPolicy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
        # helm test
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name | quote }}
              app.kubernetes.io/component: test
      {{- end }}
{{- end }}
