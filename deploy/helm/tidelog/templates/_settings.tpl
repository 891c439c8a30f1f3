{{- define "tidelog.user" }}{{ .Values.auth.user | default "admin" }}{{ end }}

{{- /* The settings that follow from the values. `settings` overrides them. */}}
{{- define "tidelog.settings" -}}
{{- $protocol := include "tidelog.protocol" . }}
{{- if (.Values.external).addresses }}
listener.security.protocol.map: {{ $protocol }}:{{ $protocol }},EXTERNAL:{{ $protocol }}
{{- end }}
{{- if (.Values.tls).secretName }}
ssl.keystore.type: PEM
{{- if .Values.tls.combined }}
ssl.keystore.location: /etc/tidelog/tls/tls-combined.pem
{{- end }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/tidelog/tls/ca.crt
peer.tls: {{ .Values.tls.peers | default "require" | quote }}
peer.hosts: "*.{{ include "tidelog.domain" . }}"
http.tls: "true"
{{- else if eq (toString (.Values.tls).peers) "off" }}
peer.tls: "off"
{{- end }}
{{- if (.Values.auth).secretName }}
first.user: "{{ include "tidelog.user" . }}:$(FIRST_PASSWORD)"
super.users: "User:{{ include "tidelog.user" . }}"
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- range $name, $port := include "tidelog.frontEndPorts" . | fromYaml }}
{{ replace "-" "." $name }}.listeners: "{{ $protocol }}://{{ include "tidelog.bindHost" $ }}:{{ $port }}"
{{- end }}
{{- if has "registry" .Values.frontEnds }}
schema.registry.enable: "true"
{{- end }}
{{- if has "rest" .Values.frontEnds }}
rest.enable: "true"
{{- end }}
{{- if include "tidelog.hasHttpFrontEnd" . }}
{{- $host := printf "%s.%s" (include "tidelog.name" .) .Release.Namespace }}
console.hosts: {{ include "tidelog.name" . }},{{ $host }},{{ $host }}.svc,{{ $host }}.svc.{{ .Values.clusterDomain }},$(POD_NAME).{{ include "tidelog.domain" . }}
{{- end }}
{{- with .Values.tieredStorage }}{{ if .url }}
remote.log.storage.system.enable: "true"
{{- range $name, $value := pick . "url" "region" "endpoint" }}{{ if $value }}
remote.storage.{{ $name }}: {{ quote $value }}
{{- end }}{{ end }}
{{- with .account }}
remote.storage.azure.account: {{ quote . }}
{{- end }}
{{- if and .secretName (hasPrefix "gs:" .url) }}
remote.storage.credentials: file
remote.storage.credentials.file: /etc/tidelog/identity/key.json
{{- else if .secretName }}
remote.storage.credentials: static
{{- else if .clientId }}
remote.storage.credentials: web-identity
remote.storage.azure.tenant.id: {{ quote .tenantId }}
remote.storage.azure.client.id: {{ quote .clientId }}
remote.storage.web.identity.token.file: /etc/tidelog/identity/token
{{- else if .roleArn }}
remote.storage.credentials: web-identity
remote.storage.role.arn: {{ quote .roleArn }}
remote.storage.web.identity.token.file: /etc/tidelog/identity/token
{{- end }}
{{- end }}{{ end }}
{{- end }}

{{- /* The settings whose values are in Secrets. `secretSettings` overrides them. */}}
{{- define "tidelog.secretSettings" -}}
{{- with .Values.tls }}{{ if and .secretName (not .combined) }}
{{- /* The broker cannot read a key and its certificate from two files. */}}
ssl.keystore.key: {name: {{ quote .secretName }}, key: tls.key}
ssl.keystore.certificate.chain: {name: {{ quote .secretName }}, key: tls.crt}
{{- end }}{{ end }}
{{- with (.Values.tieredStorage).secretName }}
{{- $url := toString $.Values.tieredStorage.url }}
{{- if hasPrefix "az:" $url }}
remote.storage.azure.account.key: {name: {{ quote . }}, key: AZURE_STORAGE_KEY}
{{- else if not (hasPrefix "gs:" $url) }}
remote.storage.access.key.id: {name: {{ quote . }}, key: AWS_ACCESS_KEY_ID}
remote.storage.secret.access.key: {name: {{ quote . }}, key: AWS_SECRET_ACCESS_KEY}
{{- end }}
{{- end }}
{{- end }}

{{- /* The variables that Kubernetes resolves, and those of the command line in the pod. */}}
{{- define "tidelog.environment" -}}
{{- with (.Values.auth).secretName }}
- name: FIRST_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: password}
{{- end }}
{{- range $name, $reference := mergeOverwrite (include "tidelog.secretSettings" . | fromYaml) (.Values.secretSettings | default dict) }}
- name: TIDELOG_{{ $name | upper | replace "." "_" }}
  valueFrom:
    secretKeyRef: {{ toJson $reference }}
{{- end }}
{{- if and (.Values.racks).topologyKey (not .Values.racks.names) }}
- name: TIDELOG_BROKER_RACK
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ .Values.racks.topologyKey }}']
{{- end }}
{{- if ne (include "tidelog.protocol" .) "PLAINTEXT" }}
- name: TIDELOG_PROFILES
  value: /etc/tidelog/config/profiles.toml
- name: TIDELOG_PROFILE
  value: pod
{{- end }}
{{- end }}
