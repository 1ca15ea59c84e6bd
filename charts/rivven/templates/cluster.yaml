{{- include "rivven.failIfTerminating" (dict "top" . "kind" "RivvenCluster" "name" (include "rivven.name" .)) -}}
apiVersion: rivven.io/v1alpha1
kind: RivvenCluster
metadata:
  name: {{ include "rivven.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven.labels" . | nindent 4 }}
  {{- with .Values.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "rivven.spec" . | nindent 2 }}
{{- include "rivven.ignored" . | replace "\n" "\n# " }}
