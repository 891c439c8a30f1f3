{{- range $id, $address := (.Values.external).addresses }}{{ if lt $id (int $.Values.replicas) }}
{{- $type := $.Values.external.type | default "LoadBalancer" }}
{{- $port := splitList ":" $address | last }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tidelog.name" $ }}-{{ $id }}-external
  labels: {{- include "tidelog.labels" $ | nindent 4 }}
  {{- with $.Values.external.annotations }}
  annotations: {{ toJson . | replace "{id}" (toString $id) | replace "{host}" (trimSuffix (print ":" $port) $address | trimAll "[]") }}
  {{- end }}
spec:
  type: {{ $type }}
  # A broker can lead some partitions while others are still catching up.
  publishNotReadyAddresses: true
  {{- if and (eq $type "LoadBalancer") $.Values.external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson $.Values.external.sourceRanges }}
  {{- end }}
  selector:
    {{- include "tidelog.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "tidelog.name" $ }}-{{ $id }}
  ports:
    - name: external
      port: {{ $port }}
      targetPort: external
      {{- if eq $type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}{{ end }}
