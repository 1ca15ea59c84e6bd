{{- if .Values.crds.enabled }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | trimPrefix "---\n" }}
{{- /* Not in the files, because older API servers reject the field. */}}
{{- if and (semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version) (contains " clusterRef:" $crd) }}
{{- $crd = regexReplaceAll "(?m)^    served: true$" $crd "    selectableFields:\n    - jsonPath: .spec.clusterRef.name\n    served: true" }}
{{- end }}
{{- if $.Values.crds.keep }}
{{- /* As text: a round trip through YAML would turn large integers of the schema into floats. */}}
{{- if regexMatch "(?m)^metadata:\n  annotations:" $crd }}
{{- fail (printf "%s has annotations of its own; this template would have to merge them" $path) }}
{{- end }}
{{- $crd = regexReplaceAll "(?m)^metadata:$" $crd "metadata:\n  annotations:\n    helm.sh/resource-policy: keep" }}
{{- end }}
---
{{ $crd }}
{{- end }}
{{- end }}
