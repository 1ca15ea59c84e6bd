{{- if gt (int .Values.replicas) 1 }}
# A drain leaves one that takes over. With a single replica it would wait for ever.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rivven-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "rivven-operator.selectorLabels" . | nindent 6 }}
{{- end }}
