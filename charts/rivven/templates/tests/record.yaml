{{- $name := include "rivven.name" . }}
{{- $image := .Values.test.image }}
{{- $tag := $image.tag | default .Chart.AppVersion }}
{{- $spec := include "rivven.spec" . | fromYaml }}
{{- $tls := $spec.tls | default dict }}
{{- $auth := $spec.auth | default dict }}
{{- /* An unset rbac.enabled follows auth.enabled, except on a cluster from before that default. */}}
{{- $isNew := true }}
{{- if and $auth.enabled (.Capabilities.APIVersions.Has "rivven.io/v1alpha1/RivvenCluster") }}
{{- with lookup "rivven.io/v1alpha1" "RivvenCluster" .Release.Namespace $name }}
{{- $isNew = dig "metadata" "annotations" "rivven.io/new-defaults" "" . }}
{{- end }}
{{- end }}
{{- $login := and $auth.enabled (or (eq ($auth.mechanism | default "scram") "scram") (dig "rbac" "enabled" $isNew $auth)) }}
{{- $isDefaultVersion := and (eq ($spec.version | default "latest") "latest") (not $spec.image) }}
{{- $login = and $login (or $isDefaultVersion (contains "0.0.22" (print $spec.version $spec.image))) }}
{{- /* The output of `helm template` and kustomize is applied with its hooks, so it must not have the administrator.
Only an installation can look up a list, which is not empty even if it has no items. */}}
{{- $canTest := not $login }}
{{- if and $login (.Capabilities.APIVersions.Has "rivven.io/v1alpha1/RivvenUser") }}
{{- $canTest = lookup "rivven.io/v1alpha1" "RivvenUser" .Release.Namespace "" }}
{{- end }}
{{- if $canTest }}
{{- if $login }}
# It exists only during the test, which creates and deletes a topic.
apiVersion: rivven.io/v1alpha1
kind: RivvenUser
metadata:
  name: {{ $name }}-helm-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  clusterRef:
    name: {{ $name | quote }}
  roles: [admin]
---
{{- end }}
# Brokers' images have no client in them; the operator's has.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rivven.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with $spec.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    {{- $ids := $spec.securityContext | default dict }}
    {{- if not $ids.assignedByPlatform }}
    runAsUser: {{ $ids.runAsUser | default 65532 | int64 }}
    runAsGroup: {{ $ids.fsGroup | default 65532 | int64 }}
    {{- end }}
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: exchange
      image: {{ $image.repository }}{{ if not (hasPrefix "@" $tag) }}:{{ end }}{{ $tag }}
      imagePullPolicy: {{ $image.pullPolicy }}
      args:
        - exchange
        - --broker=rivven-{{ $name }}.{{ .Release.Namespace }}.svc:9292
      {{- if $tls.enabled }}
        - --tls-ca=/tls/ca.crt
        {{- if $tls.clientCaSecretName }}
        - --tls-cert=/tls/tls.crt
        - --tls-key=/tls/tls.key
        {{- end }}
      {{- end }}
      env:
      {{- if $tls.enabled }}
        - name: RIVVEN_TLS_SERVER_NAME
          valueFrom:
            configMapKeyRef: {name: rivven-{{ $name }}-config, key: server-name, optional: true}
      {{- end }}
      {{- if $login }}
        - {name: RIVVEN_USERNAME, value: {{ $name }}-helm-test}
        - {name: RIVVEN_PASSWORD_FILE, value: /login/password}
      {{- end }}
      volumeMounts:
        {{- if $tls.enabled }}
        - {name: tls, mountPath: /tls, readOnly: true}
        {{- end }}
        {{- if $login }}
        - {name: login, mountPath: /login, readOnly: true}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 64Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
  volumes:
  {{- if $login }}
    - name: login
      secret:
        secretName: rivven-{{ $name }}-helm-test-user
  {{- end }}
  {{- if $tls.enabled }}
    - name: tls
      projected:
        sources:
          - configMap:
              name: rivven-{{ $name }}-config
              items: [{key: ca.crt, path: ca.crt}]
          {{- if $tls.clientCaSecretName }}
          - secret:
              name: {{ $tls.certSecretName | default (printf (empty $tls.issuerRef | ternary "rivven-%s-generated-tls" "rivven-%s-tls") $name) | quote }}
              items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
          {{- end }}
  {{- end }}
{{- end }}
