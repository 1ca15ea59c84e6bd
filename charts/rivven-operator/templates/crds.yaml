{{- if .Values.crds.enabled }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | trimPrefix "---\n" }}
{{- /* Not in the files, because older API servers reject the field. */}}
{{- if and (semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version) (contains " clusterRef:" $crd) }}
{{- /* The list of versions is one field. If kubectl owns it, Helm 4 reports any addition as a conflict. */}}
{{- $live := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" (fromYaml $crd).metadata.name }}
{{- $conflicts := false }}
{{- range dig "metadata" "managedFields" list $live }}
{{- if and (hasPrefix "kubectl" .manager) (hasKey (dig "fieldsV1" "f:spec" dict .) "f:versions") }}
{{- $conflicts = not (hasKey (first $live.spec.versions) "selectableFields") }}
{{- end }}
{{- end }}
{{- if not $conflicts }}
{{- $crd = regexReplaceAll "(?m)^    served: true$" $crd "    selectableFields:\n    - jsonPath: .spec.clusterRef.name\n    served: true" }}
{{- end }}
{{- end }}
{{- /* Drops the marks that the files have for `kubectl apply`, because Helm adds those of this release. */}}
{{- /* As text: a round trip through YAML would turn large integers of the schema into floats. */}}
{{- $keep := ternary "" "  annotations:\n    helm.sh/resource-policy: keep\n" (not $.Values.crds.keep) }}
{{- $crd = regexReplaceAll "(?ms)^metadata:\n.*?^  name:" $crd (printf "metadata:\n%s  name:" $keep) }}
---
{{ $crd }}
{{- end }}
{{- end }}
