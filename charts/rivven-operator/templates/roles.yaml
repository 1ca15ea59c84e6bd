{{- /* With the definitions: of these too there is one set in a Kubernetes cluster, however many operators run in it. */}}
{{- if and .Values.crds.enabled .Values.crds.roles }}
{{- $change := list "create" "update" "patch" "delete" "deletecollection" }}
{{- $roles := list
  (dict "name" "view" "resources" (list "rivvenbackups" "rivvenclusters" "rivvenconnects" "rivvenrestores" "rivventopics" "rivvenusers") "verbs" (list "get" "list" "watch"))
  (dict "name" "edit" "resources" (list "rivvenbackups" "rivvenconnects" "rivvenconnects/scale" "rivvenrestores" "rivventopics" "rivvenusers") "verbs" $change)
  (dict "name" "admin" "resources" (list "rivvenclusters" "rivvenclusters/scale") "verbs" $change)
}}
{{- range $roles }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: rivven-{{ .name }}
  labels:
    {{- include "rivven-operator.labels" $ | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-{{ .name }}: "true"
rules:
  - apiGroups: [rivven.io]
    resources: {{ toJson .resources }}
    verbs: {{ toJson .verbs }}
{{- end }}
{{- end }}
