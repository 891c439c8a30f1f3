{{- /* Kubernetes restarts a broker even if another one is down. Readiness cannot prevent that, because it would take the healthy brokers out of service. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "tidelog.name" .) }}
{{- $isServing := or (not $installed) (dig "status" "readyReplicas" 0 $installed) }}
{{- if and .Release.IsUpgrade (not .Values.skipUpgradeCheck) (int .Values.replicas) $isServing }}
{{- /* The brokers still run with the installed security settings. */}}
{{- $candidates := include "tidelog.volumes" . | fromYamlArray }}
{{- if $installed }}{{ $candidates = dig "spec" "template" "spec" "volumes" list $installed }}{{ end }}
{{- $volumes := list }}{{ $isSecured := false }}
{{- range $candidates }}
{{- if has .name (list "config" "tls" "auth") }}{{ $volumes = append $volumes . }}{{ end }}
{{- if has .name (list "tls" "auth") }}{{ $isSecured = true }}{{ end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tidelog.name" . }}-check
  labels: {{- include "tidelog.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{- include "tidelog.checkSelector" . | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}{{ if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}{{ end }}
      securityContext: {{- include "tidelog.podSecurityContext" (list . dict) | nindent 8 }}
      volumes: {{ toJson $volumes }}
      containers:
        - name: check
          image: {{ printf "%v:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [cluster, status, --replicated, --wait, "120"]
          env:
            {{- if $isSecured }}
            - {name: TIDELOG_PROFILES, value: /etc/tidelog/config/profiles.toml}
            - {name: TIDELOG_PROFILE, value: pod}
            {{- else }}
            - {name: TIDELOG_BOOTSTRAP, value: "{{ include "tidelog.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092"}
            {{- end }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            {{- range $volumes }}
            - {name: {{ .name }}, mountPath: /etc/tidelog/{{ .name }}, readOnly: true}
            {{- end }}
{{- end }}
