{{- define "rivven.name" -}}
{{- .Values.nameOverride | default (.Release.Name | replace "." "-") }}
{{- end }}

{{- define "rivven.labels" -}}
{{- $own := dict "app.kubernetes.io/part-of" "rivven" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/managed-by" .Release.Service }}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") }}
{{- merge $own (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/*
Values that Rivven's documentation names outside `cluster`, and the fields of the spec that they are.
*/}}
{{- define "rivven.aliases" -}}
image.repository: image
image.tag: version
image.pullPolicy: imagePullPolicy
storage.size: storage.size
storage.storageClass: storage.storageClassName
persistence.size: storage.size
persistence.storageClass: storage.storageClassName
resources: resources
affinity: affinity
topologySpreadConstraints: topologySpreadConstraints
tls.enabled: tls.enabled
tls.certManager.issuerRef: tls.issuerRef
tls.existingSecret: tls.certSecretName
mtls.clientCA.secretName: tls.clientCaSecretName
auth.enabled: auth.enabled
auth.mechanism: auth.mechanism
auth.scram.existingSecret: auth.scramSecretName
auth.rbac.enabled: auth.rbac.enabled
auth.rbac.configMapName: auth.rbac.configMapName
{{- end }}

{{/* What a path leads to, as {found: …}; nothing if it leads nowhere or to null. */}}
{{- define "rivven.at" -}}
{{- $here := dict "found" .in }}
{{- range splitList "." .path }}
{{- $here = ternary (dict "found" (get ($here.found | default dict) .)) dict (and (kindIs "map" $here.found) (hasKey ($here.found | default dict) .)) }}
{{- end }}
{{- if not (kindIs "invalid" $here.found) }}{{ toJson $here }}{{ end }}
{{- end }}

{{/* The spec: `cluster` as it is, with the values of other names put where they belong. */}}
{{- define "rivven.spec" -}}
{{- if ne ((.Values.service).type | default "ClusterIP") "ClusterIP" }}
{{- fail "service.type: for external clients, set cluster.externalAccess.type" }}
{{- end }}
{{- if ne (int ((.Values.service).port | default 9292)) 9292 }}
{{- fail "service.port: clients are served on port 9292" }}
{{- end }}
{{- $spec := deepCopy .Values.cluster }}
{{- $off := list }}
{{- if eq (dig "certManager" "enabled" true (.Values.tls | default dict)) false }}{{ $off = append $off "tls.certManager.issuerRef" }}{{ end }}
{{- if eq (dig "enabled" true (.Values.mtls | default dict)) false }}{{ $off = append $off "mtls.clientCA.secretName" }}{{ end }}
{{- range $alias, $field := include "rivven.aliases" . | fromYaml }}
{{- $value := include "rivven.at" (dict "in" $.Values "path" $alias) }}
{{- if and $value (not (has $alias $off)) }}
{{- if include "rivven.at" (dict "in" $spec "path" $field) }}
{{- fail (printf "%s and another value both set cluster.%s: leave one of them out" $alias $field) }}
{{- end }}
{{- $part := dict }}
{{- $inner := ($value | fromJson).found }}
{{- range splitList "." $field | reverse }}
{{- $part = dict . $inner }}
{{- $inner = $part }}
{{- end }}
{{- $spec = mergeOverwrite $spec $part }}
{{- end }}
{{- end }}
{{- if and (.Values.mtls).enabled (not ($spec.tls).clientCaSecretName) }}
{{- fail "mtls.enabled needs mtls.clientCA.secretName, because clients would otherwise need no certificate" }}
{{- end }}
{{- toYaml $spec }}
{{- end }}

{{/* The values that have no effect, one on each line. They reach no object, so the operator cannot report them. */}}
{{- define "rivven.ignored" -}}
{{- $tls := (include "rivven.spec" . | fromYaml).tls | default dict }}
{{- $certManager := (.Values.tls).certManager | default dict }}
{{- if and $certManager.enabled (not $tls.issuerRef) }}
tls.certManager.enabled has no effect: it needs tls.certManager.issuerRef
{{- end }}
{{- if and $certManager.issuerRef (not (dig "enabled" true $certManager)) }}
tls.certManager.issuerRef has no effect: it needs tls.certManager.enabled
{{- end }}
{{- if and ((.Values.mtls).clientCA).secretName (not (dig "enabled" true (.Values.mtls | default dict))) }}
mtls.clientCA.secretName has no effect: it needs mtls.enabled
{{- end }}
{{- if and .Values.adoptTopics (not .Values.topics) }}
adoptTopics has no effect: it needs topics
{{- end }}
{{- end }}

{{/* Helm would take over an object that is being deleted, and report a release that soon lacks it. */}}
{{- define "rivven.failIfTerminating" -}}
{{- $release := .top.Release }}
{{- if and $release.IsInstall (.top.Capabilities.APIVersions.Has (print "rivven.io/v1alpha1/" .kind)) }}
{{- if (lookup "rivven.io/v1alpha1" .kind $release.Namespace .name | dig "metadata" "deletionTimestamp" "") }}
{{- fail (printf "%s %s is still being deleted; install again after: kubectl wait --for=delete %s/%s -n %s --timeout=5m" .kind .name (lower .kind) .name $release.Namespace) }}
{{- end }}
{{- end }}
{{- end }}

{{/* What refers to the cluster: one object for each name. */}}
{{- define "rivven.members" -}}
{{- range $name, $spec := .all }}
{{- if or (gt (len $name) 253) (not (regexMatch `^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$` $name)) }}
{{- $hint := ternary (printf ", and set topicName: %s in its spec" (quote $name)) "" (eq $.kind "RivvenTopic") }}
{{- fail (printf "%s cannot be the name of a %s: use a key of a-z, 0-9, '-' and '.'%s" (quote $name) $.kind $hint) }}
{{- end }}
{{- include "rivven.failIfTerminating" (dict "top" $.top "kind" $.kind "name" $name) }}
---
apiVersion: rivven.io/v1alpha1
kind: {{ $.kind }}
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.top.Release.Namespace | quote }}
  labels:
    {{- include "rivven.labels" $.top | nindent 4 }}
  {{- if $.adopts }}
  annotations:
    rivven.io/adopt: "true"
  {{- end }}
spec:
  clusterRef:
    name: {{ include "rivven.name" $.top | quote }}
  {{- with $spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
