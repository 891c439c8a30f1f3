# The first brokers of the cluster; fixed once it is formed.
replicas: 3

image:
  repository: tidelog
  tag: ""  # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Broker settings by their names, see docs/settings.md.
settings:
  default.replication.factor: "3"
  num.partitions: "6"
log: info

storage:
  size: 100Gi
  storageClass: ""  # the cluster's default
  # Delete the volumes with the release: Retain or Delete.
  whenDeleted: Retain

resources:
  requests:
    cpu: "1"
    memory: 1Gi
  limits:
    memory: 2Gi

clusterDomain: cluster.local

# Readiness asks whether every replica is open and has caught up; liveness only whether the process answers.
probes:
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 3
  # A start after a crash replays the journal.
  startupSeconds: 600

terminationGracePeriodSeconds: 60
podDisruptionBudget:
  maxUnavailable: 1

# One broker a node: "DoNotSchedule", or "ScheduleAnyway" on a small cluster.
spread: DoNotSchedule
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "9292"
  prometheus.io/path: /metrics
podLabels: {}
extraEnv: []
