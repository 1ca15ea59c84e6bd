{{- $name := include "rivven.name" . }}
{{- $image := .Values.test.image }}
{{- $tag := $image.tag | default .Chart.AppVersion }}
{{- $tls := (include "rivven.spec" . | fromYaml).tls | default dict }}
# Brokers' images have no client in them; the operator's has.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "rivven.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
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
      volumeMounts:
        - {name: tls, mountPath: /tls, readOnly: true}
      {{- end }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 64Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
  {{- if $tls.enabled }}
  volumes:
    - name: tls
      projected:
        sources:
          - configMap:
              name: rivven-{{ $name }}-config
              items: [{key: ca.crt, path: ca.crt}]
          {{- if $tls.clientCaSecretName }}
          - secret:
              name: {{ $tls.certSecretName | default (printf "rivven-%s-tls" $name) | quote }}
              items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
          {{- end }}
  {{- end }}
