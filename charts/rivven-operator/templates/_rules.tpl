{{/*
All that the operator may do, whether in every namespace or in those that it is given.
What has a controller owner is deleted by the garbage collector, so most kinds need no delete here.
*/}}
{{- define "rivven-operator.rules" -}}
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
{{- if dig "serviceMonitors" true (.Values.allowed | default dict) }}
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors]
  verbs: [create, update]
{{- end }}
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
{{- if dig "ingress" true (.Values.allowed | default dict) }}
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [create, update]
{{- end }}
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
{{- if dig "issuers" true (.Values.allowed | default dict) }}
# What is asked of cert-manager, where a cluster names an issuer.
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, update]
{{- end }}
# list: why a pod or a volume is not made stands nowhere else. Those of one object are read while one is missing; no watch.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch, list]
{{- end }}
