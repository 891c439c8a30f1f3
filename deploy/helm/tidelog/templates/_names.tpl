{{- define "tidelog.name" -}}
{{- if contains .Chart.Name .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "tidelog.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- /* The pod of the Job for `topics`, which no Service of the brokers may select. */}}
{{- define "tidelog.topicsSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-topics
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- /* The pod of the Job that forms the cluster. */}}
{{- define "tidelog.formSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-form
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- /* These omit the chart's version, because a changed label restarts the brokers. */}}
{{- define "tidelog.podLabels" -}}
{{ include "tidelog.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- /* Flux appends +DIGEST to the version. A label has no plus sign, at most 63 characters, and an alphanumeric end. */}}
{{- define "tidelog.labels" -}}
{{ include "tidelog.podLabels" . }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{- /* The pod of the Job that checks the cluster before an upgrade. */}}
{{- define "tidelog.checkSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-check
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- /* The DNS domain of the broker pods. */}}
{{- define "tidelog.domain" -}}
{{ include "tidelog.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- /* ID@HOST:PORT of every seed broker; the ID is the pod ordinal. */}}
{{- define "tidelog.seeds" -}}
{{- $root := . }}{{ $seeds := list }}
{{- range $n := until (int (include "tidelog.seedCount" .)) }}
{{- $seeds = append $seeds (printf "%d@%s-%d.%s:9192" $n (include "tidelog.name" $root) $n (include "tidelog.domain" $root)) }}
{{- end }}
{{- join "," $seeds }}
{{- end }}
