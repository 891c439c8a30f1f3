{{- /* The ConfigMap's files. The image has no shell, so settings that differ by broker are in a file for each. */}}
{{- define "tidelog.files" -}}
{{- $addresses := (.Values.external).addresses | default list }}
{{- $racks := (.Values.racks).names | default list }}
{{- range $id := until (max (len $addresses) (len $racks) | int) }}
broker-{{ $id }}.toml: |
  {{- if lt $id (len $addresses) }}
  advertised.listeners = "{{ include "tidelog.scheme" $ }}{{ include "tidelog.name" $ }}-{{ $id }}.{{ include "tidelog.domain" $ }}:9092,EXTERNAL://{{ index $addresses $id }}"
  {{- end }}
  {{- if lt $id (len $racks) }}
  broker.rack = {{ index $racks $id | quote }}
  {{- end }}
{{- end }}
{{- if ne (include "tidelog.protocol" .) "PLAINTEXT" }}
profiles.toml: |
  [profiles.pod]
  bootstrap = "{{ regexReplaceAll "[0-9]+@" (include "tidelog.seeds" .) "" | replace ":9192" ":9092" }}"
  {{- if (.Values.tls).secretName }}
  tls.authorities = "/etc/tidelog/tls/ca.crt"
  {{- end }}
  {{- if (.Values.auth).secretName }}
  sasl.mechanism = "SCRAM-SHA-512"
  sasl.user = "{{ include "tidelog.user" . }}"
  sasl.password_file = "/etc/tidelog/auth/password"
  {{- end }}
{{- end }}
{{- end }}

{{- /* The volumes that are mounted at /etc/tidelog/NAME. */}}
{{- define "tidelog.volumes" -}}
{{- if include "tidelog.files" . | fromYaml }}
- name: config
  configMap: {name: {{ include "tidelog.name" . }}}
{{- end }}
{{- range $name, $secret := dict "tls" (.Values.tls).secretName "auth" (.Values.auth).secretName }}{{ if $secret }}
- name: {{ $name }}
  secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
{{- end }}{{ end }}
{{- with .Values.tieredStorage }}
{{- if or .roleArn .clientId }}
- name: identity
  projected:
    sources:
      - serviceAccountToken: {audience: {{ if .roleArn }}sts.amazonaws.com{{ else }}"api://AzureADTokenExchange"{{ end }}, path: token}
{{- else if and .secretName (hasPrefix "gs:" (toString .url)) }}
- name: identity
  secret: {secretName: {{ quote .secretName }}, defaultMode: 0440}
{{- end }}
{{- end }}
{{- end }}
