# The image holds nothing but the operator, no shell and no wget: the operator itself asks for its metrics, through the
# Service, as Prometheus would.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "rivven-operator.fullname" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: {{ include "rivven-operator.name" . }}
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    app.kubernetes.io/component: test
    {{- with .Values.commonLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "rivven-operator.podSecurityContext" . | nindent 4 }}
  containers:
    - name: probe
      image: {{ include "rivven-operator.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - probe
        - --url
        - http://{{ include "rivven-operator.fullname" . }}-metrics.{{ .Release.Namespace }}.svc:8080/metrics
      {{- with .Values.resources }}
      resources:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "rivven-operator.securityContext" . | nindent 8 }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
