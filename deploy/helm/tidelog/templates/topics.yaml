{{- if and (or .Values.topics (.Values.apply).files) (int .Values.replicas) }}
{{- /* The image has no shell, so each command is a container. Init containers run in order. */}}
{{- $commands := list (list "cluster" "status" "--wait" "240") }}
{{- range $name, $topic := .Values.topics }}
{{- $settings := list }}
{{- range $setting, $value := $topic.settings }}
{{- $settings = append $settings (printf "--config=%s=%v" $setting (ternary (toJson $value) $value (kindIs "float64" $value))) }}
{{- end }}
{{- $create := concat (list "topic" "create" $name "--if-not-exists") $settings }}
{{- with $topic.partitions }}{{ $create = append $create (printf "--partitions=%d" (int .)) }}{{ end }}
{{- $commands = append $commands $create }}
{{- if $settings }}{{ $commands = append $commands (concat (list "topic" "alter" $name) $settings) }}{{ end }}
{{- end }}
{{- $volumes := list }}
{{- range include "tidelog.volumes" . | fromYamlArray }}{{ if ne .name "identity" }}{{ $volumes = append $volumes . }}{{ end }}{{ end }}
{{- if (.Values.apply).files }}
{{- $url := printf "%s://%s-0.%s" (ternary "http" "https" (empty (.Values.tls).secretName)) (include "tidelog.name" .) (include "tidelog.domain" .) }}
{{- $apply := list "apply" "/etc/tidelog/apply" "--execute" (printf "--rest-url=%s:9292" $url) (printf "--registry=%s:9292" $url) }}
{{- $commands = append $commands (concat $apply (.Values.apply.flags | default list)) }}
{{- $volumes = append $volumes (dict "name" "apply" "configMap" (dict "name" (printf "%s-apply" (include "tidelog.name" .)))) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tidelog.name" . }}-topics
  labels: {{- include "tidelog.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{- include "tidelog.topicsSelector" . | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}{{ if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}{{ end }}
      securityContext: {{- include "tidelog.podSecurityContext" (list . dict) | nindent 8 }}
      volumes: {{ toJson $volumes }}
      initContainers:
      {{- range $step, $arguments := $commands }}
      {{- if eq (add1 $step) (len $commands) }}
      containers:
      {{- end }}
        - name: step-{{ $step }}
          image: {{ printf "%v:%v" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: {{ toJson $arguments }}
          {{- if and (eq (first $arguments) "apply") ($.Values.apply).secretName }}
          envFrom:
            - secretRef: {name: {{ quote $.Values.apply.secretName }}}
          {{- end }}
          env:
            {{- if eq (include "tidelog.protocol" $) "PLAINTEXT" }}
            - {name: TIDELOG_BOOTSTRAP, value: "{{ include "tidelog.name" $ }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:9092"}
            {{- else }}
            - {name: TIDELOG_PROFILES, value: /etc/tidelog/config/profiles.toml}
            - {name: TIDELOG_PROFILE, value: pod}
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
{{- end }}
