{{- $enabled := dig "enabled" "auto" (.Values.admissionPolicy | default dict) | toString }}
{{- $served := semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
{{- if and (eq $enabled "true") (not $served) }}
{{- fail "admissionPolicy.enabled needs Kubernetes 1.30 or newer" }}
{{- end }}
{{- /* Nothing for the whole cluster where the operator has namespaces of its own; and others may use an account that is not
       the chart's. */}}
{{- $safe := and $served .Values.serviceAccount.create (not .Values.watchNamespaces) }}
{{- if or (eq $enabled "true") (and (eq $enabled "auto") $safe) }}
{{- /* Another installation may have the same name in its namespace. */}}
{{- $name := printf "%s.%s" (include "rivven-operator.fullname" .) .Release.Namespace }}
# Holds the operator to its own objects: its rights cannot say whose a ConfigMap or a Secret is.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
spec:
  # What its roles let it write, and nothing that its roles do not know.
  matchConstraints:
    resourceRules:
      - apiGroups: [rivven.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [rivvenbackups, rivvenclusters, rivvenconnects, rivvenrestores, rivventopics, rivvenusers]
      - apiGroups: ["", apps, batch, cert-manager.io, monitoring.coreos.com, networking.k8s.io, policy]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources:
          - certificates
          - configmaps
          - cronjobs
          - deployments
          - ingresses
          - jobs
          - networkpolicies
          - poddisruptionbudgets
          - secrets
          - servicemonitors
          - services
          - statefulsets
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [persistentvolumeclaims, persistentvolumes, pods, pods/eviction, pods/resize]
      - apiGroups: [events.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [events]
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [leases]
  matchConditions:
    - name: is-the-operator
      expression: >-
        request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "rivven-operator.serviceAccountName" . }}'
  variables:
    # As it is, and as it is to be.
    - name: objects
      expression: "[oldObject, object].filter(o, o != null)"
    - name: kind
      expression: request.resource.resource
    - name: createsPod
      expression: variables.kind == 'pods' && request.operation == 'CREATE' && request.?subResource.orValue('') == ''
    # A user adopts its Secret, and a cluster the two of its CA, if a restore has brought them back without their owner.
    - name: adoptsSecret
      expression: >-
        variables.kind == 'secrets' && request.operation == 'UPDATE' &&
        (request.name.endsWith('-user') || ['-generated-ca', '-generated-tls'].exists(suffix,
          request.name == 'rivven-' + oldObject.metadata.?labels[?'rivven.io/cluster'].orValue('') + suffix)) &&
        !has(oldObject.metadata.ownerReferences) &&
        oldObject.metadata.?labels[?'app.kubernetes.io/managed-by'].orValue('') == 'rivven-operator'
    # An injected container can keep a scheduled backup, or the pod of a failed attempt, from ending.
    - name: deletesRun
      expression: >-
        variables.kind == 'jobs' && request.operation == 'DELETE' && oldObject.metadata.?ownerReferences.orValue([]).exists(by,
          by.?controller.orValue(false) && by.kind == 'CronJob' &&
          by.name == 'rivven-backup-' + oldObject.metadata.?labels[?'rivven.io/backup'].orValue(''))
    - name: stopsAttempt
      expression: >-
        variables.kind == 'pods' && request.operation == 'UPDATE' && request.?subResource.orValue('') == '' &&
        oldObject.metadata.?labels[?'app.kubernetes.io/managed-by'].orValue('') == 'rivven-operator' &&
        oldObject.metadata.?ownerReferences.orValue([]).exists(by, by.?controller.orValue(false) && by.kind == 'Job') &&
        oldObject.status.?containerStatuses.orValue([]).exists(c, c.name == 'rivven' && has(c.state.terminated)) &&
        variables.objects.all(o, o.spec.all(key, key == 'activeDeadlineSeconds' || object.spec[?key] == oldObject.spec[?key]))
    # A scheduled backup that waits with an outdated template is replaced.
    - name: createsRun
      expression: >-
        variables.kind == 'jobs' && request.operation == 'CREATE' && object.metadata.?ownerReferences.orValue([]).exists(by,
          by.?controller.orValue(false) && by.kind == 'CronJob' && object.metadata.name.startsWith(by.name + '-') &&
          by.name == 'rivven-backup-' + object.metadata.?labels[?'rivven.io/backup'].orValue(''))
    # The pod of a backup is told that it is no copy.
    - name: vouches
      expression: >-
        variables.kind == 'pods' && request.operation == 'UPDATE' && request.?subResource.orValue('') == '' &&
        oldObject.metadata.?annotations[?'rivven.io/backup-uid'].hasValue() &&
        object.metadata.?annotations[?'rivven.io/vouched-uid'].orValue('') == oldObject.metadata.uid
    - name: templates
      expression: >-
        request.operation == 'DELETE' || !(variables.kind in ['cronjobs', 'deployments', 'jobs', 'statefulsets']) ? [] :
        variables.objects.map(o, variables.kind == 'cronjobs' ? o.spec.jobTemplate.spec.template : o.spec.template)
    - name: unprivileged
      expression: >-
        variables.templates.map(t,
          !t.spec.?automountServiceAccountToken.orValue(true) &&
          !t.spec.?hostNetwork.orValue(false) && !t.spec.?hostPID.orValue(false) && !t.spec.?hostIPC.orValue(false) &&
          t.spec.?volumes.orValue([]).all(v, !has(v.hostPath) &&
            v.?projected.?sources.orValue([]).all(s, !has(s.serviceAccountToken)
            {{- with (.Values.allowed).serviceAccountTokens }} ||
              request.namespace + '/' + t.spec.?serviceAccountName.orValue('default') in {{ toJson . }}
            {{- end }})) &&
          [t.spec.containers, t.spec.?initContainers.orValue([])].all(list, list.all(c,
            !c.?securityContext.?privileged.orValue(false) && !c.?securityContext.?capabilities.?add.hasValue())))
  validations:
    # Whoever writes an object can make up its owner, so no workload may lead to another account's token or to the node.
    # What somebody else has added to a template may stay.
    - expression: >-
        variables.unprivileged.all(is, is) || request.operation == 'UPDATE' &&
        (variables.unprivileged[1] || variables.templates[0] == variables.templates[1])
      message: the operator may write only pods without a ServiceAccount token, privileges or access to the node
    # Kubernetes fills a Secret of the type kubernetes.io/service-account-token with a token.
    - expression: variables.kind != 'secrets' || variables.objects.all(o, o.type == 'Opaque')
      message: the operator may write only Secrets of the type Opaque
    {{- if dig "strict" false (.Values.admissionPolicy | default dict) }}
    - expression: size(variables.templates) == 0 || !(request.namespace in ['kube-system', '{{ .Release.Namespace }}'])
      message: the operator may not write workloads in kube-system or in its own namespace (admissionPolicy.strict)
    - expression: >-
        size(variables.templates) == 0 || request.resource.group != 'batch' ||
        variables.templates[size(variables.templates) - 1].?metadata.?annotations.orValue({}).all(key,
          {{ append (dig "annotations" (list "*") (.Values.allowed | default dict)) "rivven.io/*" | toJson }}.exists(allowed,
            allowed.endsWith('*') ? key.startsWith(allowed.substring(0, size(allowed) - 1)) : key == allowed))
      message: the pods of Jobs may have only the annotations in allowed.annotations (admissionPolicy.strict)
    {{- end }}
    - expression: >-
        request.resource.group != 'rivven.io' ||
        request.operation == 'UPDATE' && object.metadata.generation == oldObject.metadata.generation
      message: the operator may write finalizers, annotations and the status of custom resources, and not their spec
    - expression: >-
        request.resource.group in ['rivven.io', 'events.k8s.io', 'coordination.k8s.io'] ||
        variables.kind in ['persistentvolumeclaims', 'persistentvolumes', 'pods'] || variables.deletesRun || variables.createsRun ||
        (variables.adoptsSecret ? [object] : variables.objects).all(o, has(o.metadata.ownerReferences) && o.metadata.ownerReferences.exists(by,
          has(by.controller) && by.controller && by.apiVersion.startsWith('rivven.io/') && (
            by.kind == 'RivvenCluster' && (o.metadata.name + '-').startsWith('rivven-' + by.name + '-') ||
            by.kind == 'RivvenConnect' && (o.metadata.name + '-').startsWith('rivven-connect-' + by.name + '-') ||
            by.kind == 'RivvenBackup' && o.metadata.name == 'rivven-backup-' + by.name ||
            by.kind == 'RivvenUser' && variables.kind == 'secrets' && o.metadata.name == 'rivven-' + by.name + '-user' ||
            by.kind == 'RivvenRestore' && o.metadata.name == 'rivven-restore-' + by.name)))
      message: the operator may write only objects that a custom resource of Rivven controls and that are named after it
    - expression: >-
        variables.kind != 'persistentvolumeclaims' ||
        request.name.matches('^data-rivven-.+-[0-9]+$') && (request.operation != 'CREATE' ||
          object.metadata.?annotations.orValue({}).exists(key, key in ['rivven.io/source', 'rivven.io/restoring']))
      message: the operator may write only volume claims of brokers
    - expression: >-
        variables.kind != 'persistentvolumes' ||
        request.operation == 'UPDATE' && oldObject.spec.?claimRef.?name.orValue('').matches('^data-rivven-.+-0$') &&
        object.spec.persistentVolumeReclaimPolicy == 'Retain' &&
        variables.objects.all(o,
          o.spec.all(key, key == 'persistentVolumeReclaimPolicy' || object.spec[?key] == oldObject.spec[?key]) &&
          o.metadata.all(key, key == 'managedFields' || object.metadata[?key] == oldObject.metadata[?key]))
      message: the operator may only set the volume of a broker to Retain
    - expression: "!variables.createsPod || request.?dryRun.orValue(false)"
      message: the operator may create pods only as a dry run
    - expression: >-
        variables.kind != 'pods' || variables.createsPod || variables.stopsAttempt || variables.vouches ||
        request.name.matches('^rivven-.+-[0-9]+$') && variables.objects.all(o, request.subResource == 'eviction' ||
          has(o.metadata.labels) && 'rivven.io/cluster' in o.metadata.labels)
      message: the operator may stop only pods of brokers, and pods of its Jobs whose own container has exited
    - expression: >-
        variables.kind != 'pods' || request.operation != 'UPDATE' || request.?subResource.orValue('') != '' ||
        (object.spec == oldObject.spec || variables.stopsAttempt) && object.metadata.labels == oldObject.metadata.labels &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        variables.objects.all(o, o.metadata.?annotations.orValue({}).all(key, key in ['rivven.io/access-refreshed-at', 'rivven.io/resized'] ||
          key == 'rivven.io/vouched-uid' && variables.vouches ||
          object.metadata.?annotations[?key] == oldObject.metadata.?annotations[?key]))
      message: the operator may change only the annotations rivven.io/access-refreshed-at, rivven.io/resized and rivven.io/vouched-uid of a pod
    - expression: request.resource.group != 'events.k8s.io' || object.regarding.apiVersion.startsWith('rivven.io/')
      message: the operator may write only Events about its custom resources
    - expression: >-
        request.resource.group != 'coordination.k8s.io' ||
        request.namespace == '{{ .Release.Namespace }}' && request.name == '{{ include "rivven-operator.fullname" . }}'
      message: the operator may write only its own Lease
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "rivven-operator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
