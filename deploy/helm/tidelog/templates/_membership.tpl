{{- /* The numbers of brokers, ready brokers and seed brokers of the installed StatefulSet, and whether it has journal volumes. Empty without access to the cluster. */}}
{{- define "tidelog.installed" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "tidelog.name" .) }}
{{- $found := dict "replicas" (.spec.replicas | default (dig "annotations" "tidelog/stopped-brokers" 0 .metadata) | int) }}
{{- $_ := set $found "ready" (dig "status" "readyReplicas" 0 .) }}
{{- range .spec.volumeClaimTemplates }}{{ if eq .metadata.name "journal" }}{{ $_ := set $found "journal" true }}{{ end }}{{ end }}
{{- range .spec.template.spec.containers }}{{ range .env }}
{{- if and (eq .name "TIDELOG_SEED_BROKERS") .value }}
{{- $_ := merge $found (dict "seeds" (splitList "," .value | len)) }}
{{- end }}
{{- end }}{{ end }}
{{- toYaml $found }}
{{- end }}
{{- end }}

{{- /* Brokers with different seed.brokers reject each other, so the list must not follow `replicas`. */}}
{{- define "tidelog.seedCount" -}}
{{ int .Values.seedBrokers | default (include "tidelog.installed" . | fromYaml).seeds | default .Values.replicas }}
{{- end }}

{{- /* Not empty if the release has the Job that forms the cluster. */}}
{{- define "tidelog.forms" -}}
{{- $name := "cluster.formation.enable" }}
{{- $isChosen := or (not (kindIs "invalid" (dig $name nil (.Values.settings | default dict)))) (hasKey (.Values.secretSettings | default dict) $name) }}
{{- if and .Release.IsInstall (int .Values.replicas) (not $isChosen) }}true{{ end }}
{{- end }}
