{{- if (.Values.nodeRecovery).enabled }}
{{- /* Another installation may have the same name in its namespace. */}}
{{- $name := printf "%s-%s-node-recovery" .Release.Namespace (include "rivven-operator.fullname" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
rules:
  # A volume names its node by a label, so nodes are also listed.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # The volume of a dead node is set to Retain before its claim is deleted.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "rivven-operator.serviceAccountName" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
