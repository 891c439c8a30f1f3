{{- /* It is not a hook, because `helm install --wait` runs hooks only once the brokers are ready. */}}
{{- if include "tidelog.forms" . }}
{{- $image := printf "%v:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- $arguments := list "cluster" "form" "--wait" "3600" }}
{{- if or (.Values.external).addresses (.Values.racks).names }}
{{- $arguments = concat $arguments (list "--config" "/etc/tidelog/config/broker-0.toml") }}
{{- end }}
{{- $volumes := include "tidelog.volumes" . | fromYamlArray }}
{{- $mounts := list }}
{{- range $volumes }}{{ $mounts = append $mounts (dict "name" .name "mountPath" (printf "/etc/tidelog/%s" .name) "readOnly" true) }}{{ end }}
{{- /* A keystore may be in an extra volume. A claim may be bound to a broker's node. */}}
{{- range $volume := .Values.extraVolumes }}{{ if not $volume.persistentVolumeClaim }}
{{- $volumes = append $volumes $volume }}
{{- range $.Values.extraVolumeMounts }}{{ if eq .name $volume.name }}{{ $mounts = append $mounts . }}{{ end }}{{ end }}
{{- end }}{{ end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job cannot be changed, and `helm template` renders every change as an installation. */}}
  name: {{ include "tidelog.name" . }}-form-{{ list .Values .Chart.Version .Chart.AppVersion | toJson | sha256sum | trunc 6 }}
  labels: {{- include "tidelog.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      labels:
        {{- include "tidelog.formSelector" . | nindent 8 }}
        # The command has the settings and the certificate of broker 0.
        apps.kubernetes.io/pod-index: "0"
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "serviceAccountName" }}{{ if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}{{ end }}
      securityContext: {{- include "tidelog.podSecurityContext" (list . dict) | nindent 8 }}
      volumes: {{ toJson $volumes }}
      containers:
        - name: form
          image: {{ quote $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: {{ toJson $arguments }}
          env: {{- include "tidelog.brokerEnvironment" . | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts: {{ toJson $mounts }}
{{- end }}
