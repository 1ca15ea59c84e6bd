{{- if .Values.crds.enabled }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | trimPrefix "---\n" }}
{{- /* Not in the files, because older API servers reject the field. */}}
{{- if and (semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version) (contains " clusterRef:" $crd) }}
{{- $crd = regexReplaceAll "(?m)^    served: true$" $crd "    selectableFields:\n    - jsonPath: .spec.clusterRef.name\n    served: true" }}
{{- end }}
{{- /* Drops the marks that the files have for `kubectl apply`, because Helm adds those of this release. */}}
{{- /* As text: a round trip through YAML would turn large integers of the schema into floats. */}}
{{- $keep := ternary "" "  annotations:\n    helm.sh/resource-policy: keep\n" (not $.Values.crds.keep) }}
{{- $crd = regexReplaceAll "(?ms)^metadata:\n.*?^  name:" $crd (printf "metadata:\n%s  name:" $keep) }}
---
{{ $crd }}
{{- end }}
{{- end }}
