{{- /* The security protocol of all client listeners, which is also the name of the internal ones. */}}
{{- define "tidelog.protocol" -}}
{{ if (.Values.auth).secretName }}SASL_{{ end }}{{ if (.Values.tls).secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- /* The host of every listener. An IPv6 address needs brackets before a port. */}}
{{- define "tidelog.bindHost" -}}
{{ if eq (toString .Values.bindAddress) "::" }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{- /* The prefix of an internal address. A single plaintext listener needs none. */}}
{{- define "tidelog.scheme" -}}
{{- $protocol := include "tidelog.protocol" . }}
{{- if or (ne $protocol "PLAINTEXT") (.Values.external).addresses }}{{ $protocol }}://{{ end }}
{{- end }}

{{- /* The ports of the enabled front ends. The port a-b belongs to the setting a.b.listeners. */}}
{{- define "tidelog.frontEndPorts" -}}
{{- $tls := not (empty (.Values.tls).secretName) }}
{{- range .Values.frontEnds }}
{{- if eq . "amqp" }}
amqp: {{ ternary 5671 5672 $tls }}
amqp-management: {{ ternary 15671 15672 $tls }}
{{- else if eq . "mqtt" }}
mqtt: {{ ternary 8883 1883 $tls }}
mqtt-websocket: {{ ternary 8084 8083 $tls }}
{{- else if eq . "pubsub" }}
pubsub: 8085
{{- else if eq . "redis" }}
redis: 6379
{{- else if eq . "sqs" }}
sqs: 9324
{{- else if eq . "stomp" }}
stomp: {{ ternary 61614 61613 $tls }}
stomp-websocket: {{ ternary 15673 15674 $tls }}
{{- end }}
{{- end }}
{{- end }}

{{- define "tidelog.hasHttpFrontEnd" -}}
{{ if or (has "registry" .Values.frontEnds) (has "rest" .Values.frontEnds) }}true{{ end }}
{{- end }}

{{- /* The ports of the bootstrap Service, apart from Kafka's. */}}
{{- define "tidelog.clientPorts" -}}
{{ include "tidelog.frontEndPorts" . }}
{{ if include "tidelog.hasHttpFrontEnd" . }}http: 9292{{ end }}
{{- end }}
