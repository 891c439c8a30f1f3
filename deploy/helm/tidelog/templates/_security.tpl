{{- /* The security context of a pod. Takes a list of the root context and the pod's own defaults. */}}
{{- define "tidelog.podSecurityContext" -}}
{{- $values := (first .).Values }}
{{- $context := merge (dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault")) (last .) }}
{{- if not $values.openShift }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}{{ $_ := set $context . 65532 }}{{ end }}
{{- end }}
{{- range $field, $value := $values.podSecurityContext }}{{ $_ := set $context $field $value }}{{ end }}
{{- toYaml $context }}
{{- end }}
