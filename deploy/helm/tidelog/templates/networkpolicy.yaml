{{- $policy := .Values.networkPolicy | default dict }}
{{- if or $policy.enabled (dig "peers" true $policy) }}
{{- $namespace := list (dict "podSelector" dict) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tidelog.name" . }}
  labels: {{- include "tidelog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tidelog.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Brokers reach every port. Only they, and the Job that forms the cluster, reach the peer port.
    - from:
        - podSelector:
            matchLabels: {{- include "tidelog.selector" . | nindent 14 }}
        {{- if include "tidelog.forms" . }}
        - podSelector:
            matchLabels: {{- include "tidelog.formSelector" . | nindent 14 }}
        {{- end }}
    {{- if not $policy.enabled }}
    # The known ports are listed too, because some network plugins ignore endPort.
    - ports:
        {{- range concat (list 9092 9094 9292) (include "tidelog.frontEndPorts" . | fromYaml | values | sortAlpha) }}
        - port: {{ . }}
        {{- end }}
        - {port: 1, endPort: 9191}
        - {port: 9193, endPort: 65535}
    {{- else }}
    - from: {{ .Values.networkPolicy.clients | default $namespace | toJson }}
      ports:
        - port: 9092
        {{- range include "tidelog.clientPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
    - from:
        - podSelector:
            matchLabels: {{- include "tidelog.checkSelector" . | nindent 14 }}
      ports:
        - port: 9092
    - from: {{ .Values.networkPolicy.monitoring | default $namespace | toJson }}
      ports:
        - port: 9292
    {{- if or .Values.topics (.Values.apply).files }}
    - from:
        - podSelector:
            matchLabels: {{- include "tidelog.topicsSelector" . | nindent 14 }}
      ports:
        - port: 9092
        {{- if (.Values.apply).files }}
        {{- range pick (include "tidelog.clientPorts" . | fromYaml) "http" "amqp-management" }}
        - port: {{ . }}
        {{- end }}
        {{- end }}
    {{- end }}
    {{- if (.Values.external).addresses }}
    # Nodes and load balancers replace the source address of outside clients.
    - ports:
        - port: 9094
    {{- end }}
    {{- end }}
{{- end }}
