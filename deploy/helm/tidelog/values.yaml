# Number of seed brokers; cannot be changed after the cluster has formed.
replicas: 3

image:
  repository: tidelog
  tag: ""  # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Broker settings by name; see docs/reference/configuration.md.
settings:
  default.replication.factor: "3"
  num.partitions: "6"
log: info

storage:
  size: 100Gi
  storageClass: ""  # the cluster's default
  # What happens to the volumes when the release is deleted: Retain or Delete.
  whenDeleted: Retain

resources:
  requests:
    cpu: "1"
    memory: 1Gi
  limits:
    memory: 2Gi

clusterDomain: cluster.local

# Readiness checks that every replica is open and caught up; liveness only checks that the process responds.
probes:
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 3
  # Allows time for journal replay after a crash.
  startupSeconds: 600

terminationGracePeriodSeconds: 60
podDisruptionBudget:
  maxUnavailable: 1

# One broker per node: "DoNotSchedule", or "ScheduleAnyway" on a small cluster.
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
