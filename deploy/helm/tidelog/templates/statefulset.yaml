{{- /* New sections are read as (.Values.section).key, because `helm upgrade --reuse-values` omits their defaults. */}}
{{- include "tidelog.validate" . }}
{{- $files := include "tidelog.files" . | fromYaml }}
{{- $journal := .Values.storage.journal | default dict }}
{{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- if $files }}{{ $_ := set $annotations "checksum/config" (toJson $files | sha256sum) }}{{ end }}
{{- if (.Values.tls).secretName }}{{ $_ := merge $annotations (dict "prometheus.io/scheme" "https") }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "tidelog.name" . }}
  labels: {{- include "tidelog.labels" . | nindent 4 }}
  {{- if not (int .Values.replicas) }}
  annotations:
    tidelog/stopped-brokers: {{ (include "tidelog.installed" . | fromYaml).replicas | default 0 | quote }}
  {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "tidelog.name" . }}-brokers
  # The cluster forms only when all seed brokers are up, so starting them in order would deadlock.
  podManagementPolicy: Parallel
  # Without a `rollingUpdate` section, a pod that an update has not reached is recreated with its previous template.
  updateStrategy:
    type: RollingUpdate
  # A restarted broker reports ready before it has regained its partition leadership.
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.storage.whenDeleted }}
    whenScaled: Retain
  selector:
    matchLabels: {{- include "tidelog.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "tidelog.podLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      securityContext: {{- include "tidelog.podSecurityContext" (list . (dict "fsGroupChangePolicy" "OnRootMismatch")) | nindent 8 }}
      # By default, a node whose taint keeps the brokers away would count as empty, so no other node could have two.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: {{ .Values.spread }}
          nodeTaintsPolicy: Honor
          {{- with int .Values.minNodes }}
          minDomains: {{ . }}
          {{- end }}
          labelSelector:
            matchLabels: {{- include "tidelog.selector" . | nindent 14 }}
        {{- with (.Values.racks).topologyKey }}
        - maxSkew: 1
          topologyKey: {{ quote . }}
          whenUnsatisfiable: {{ $.Values.spread }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "tidelog.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: tidelog
          {{- $image := printf "%v:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
          image: {{ quote $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if or (.Values.external).addresses (.Values.racks).names }}
          args: ["start", "--config", "/etc/tidelog/config/broker-$(TIDELOG_BROKER_ID).toml"]
          {{- else }}
          args: ["start"]
          {{- end }}
          env:{{ if $journal.enabled }} &env{{ end }}
            {{- include "tidelog.brokerEnvironment" . | nindent 12 }}
          ports:
            - name: kafka
              containerPort: 9092
            - name: peer
              containerPort: 9192
            - name: http
              containerPort: 9292
            {{- if (.Values.external).addresses }}
            - name: external
              containerPort: 9094
            {{- end }}
            {{- range $name, $port := include "tidelog.frontEndPorts" . | fromYaml }}
            - name: {{ $name }}
              containerPort: {{ $port }}
            {{- end }}
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: {{ .Values.probes.periodSeconds }}
            timeoutSeconds: {{ .Values.probes.timeoutSeconds }}
            failureThreshold: {{ div (int .Values.probes.startupSeconds) (int .Values.probes.periodSeconds) }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: {{ .Values.probes.periodSeconds }}
            timeoutSeconds: {{ .Values.probes.timeoutSeconds }}
            failureThreshold: {{ mul (int .Values.probes.failureThreshold) 2 }}
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: {{ .Values.probes.periodSeconds }}
            timeoutSeconds: {{ .Values.probes.timeoutSeconds }}
            failureThreshold: {{ .Values.probes.failureThreshold }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:{{ if $journal.enabled }} &security{{ end }}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:{{ if $journal.enabled }} &mounts{{ end }}
            - name: data
              mountPath: /var/lib/tidelog
            {{- if $journal.enabled }}
            - name: journal
              mountPath: /var/lib/tidelog-journal
            {{- end }}
            {{- $volumes := include "tidelog.volumes" . | fromYamlArray }}
            {{- range $volumes }}
            - name: {{ .name }}
              mountPath: /etc/tidelog/{{ .name }}
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      {{- if $journal.enabled }}
      # Moves an existing journal to where the broker's settings say. It never gives a journal up.
      initContainers:
        - name: move-journal
          image: {{ quote $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if or (.Values.external).addresses (.Values.racks).names }}
          args: ["journal", "move", "--config", "/etc/tidelog/config/broker-$(TIDELOG_BROKER_ID).toml"]
          {{- else }}
          args: ["journal", "move"]
          {{- end }}
          env: *env
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: *security
          volumeMounts: *mounts
      {{- end }}
      {{- with concat $volumes (.Values.extraVolumes | default list) }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.storage.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- if $journal.enabled }}
    - metadata:
        name: journal
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with $journal.storageClass | default .Values.storage.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $journal.size | default "4Gi" }}
    {{- end }}

{{- /* The variables of a broker's container. */}}
{{- define "tidelog.brokerEnvironment" -}}
{{- $host := include "tidelog.bindHost" . }}
{{- $journal := .Values.storage.journal | default dict -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: TIDELOG_BROKER_ID
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
{{- if not (.Values.external).addresses }}
- name: TIDELOG_ADVERTISED_LISTENERS
  value: "{{ include "tidelog.scheme" . }}$(POD_NAME).{{ include "tidelog.domain" . }}:9092"
{{- end }}
- name: TIDELOG_SEED_BROKERS
  value: {{ include "tidelog.seeds" . | quote }}
- name: TIDELOG_DATA_DIR
  value: /var/lib/tidelog/data
{{- if and $journal.enabled (not $journal.moveBack) }}
- name: TIDELOG_JOURNAL_DIR
  value: /var/lib/tidelog-journal/data
{{- end }}
- name: TIDELOG_LISTENERS
  value: "{{ include "tidelog.scheme" . }}{{ $host }}:9092{{ if (.Values.external).addresses }},EXTERNAL://{{ $host }}:9094{{ end }}"
- name: TIDELOG_PEER_LISTENER
  value: "{{ $host }}:9192"
- name: TIDELOG_HTTP_LISTENER
  value: "{{ $host }}:9292"
- name: TIDELOG_LOG
  value: {{ .Values.log | quote }}
{{- with include "tidelog.environment" . | trim }}{{ nindent 0 . }}{{ end }}
{{- $derived := include "tidelog.settings" . | fromYaml }}
{{- $settings := mergeOverwrite (deepCopy $derived) (.Values.settings | default dict) }}
{{- /* The command line in the pods runs as the first user. */}}
{{- with get $derived "super.users" }}
{{- $_ := set $settings "super.users" (list . (get $settings "super.users") | compact | uniq | join ";") }}
{{- end }}
{{- range $name, $_ := .Values.secretSettings }}{{ $_ := unset $settings $name }}{{ end }}
{{- range $name, $value := $settings }}
- name: TIDELOG_{{ $name | upper | replace "." "_" }}
  {{- /* Without toJson, a large number would be written with an exponent. */}}
  value: {{ ternary (toJson $value) $value (kindIs "float64" $value) | quote }}
{{- end }}
{{- with .Values.extraEnv }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}
