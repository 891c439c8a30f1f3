# Number of brokers. Read docs/guides/kubernetes-operations.md before you change it.
replicas: 3
# Number of brokers that formed the cluster; it never changes. 0: that of the installed StatefulSet, or else `replicas`.
seedBrokers: 0
# Ids for which `tidelog broker decommission` has finished. Lowering `replicas` may remove only these.
decommissioned: []
# `helm upgrade` fails unless all brokers are up and in sync within two minutes. This skips that check.
skipUpgradeCheck: false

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
  # A second volume for each broker's journal. For an installed release, follow "Add or remove a journal volume" in
  # docs/guides/kubernetes-operations.md, because Kubernetes rejects a change to the claims of a StatefulSet.
  journal:
    enabled: false
    size: 4Gi  # at least eight times journal.file.bytes
    storageClass: ""  # that of the data volume
    # Moves the journals back to the data volumes, and keeps the claims. Do this before disabling them.
    moveBack: false

resources:
  requests:
    cpu: "1"
    memory: 1Gi
  limits:
    memory: 2Gi

clusterDomain: cluster.local
# The address of all listeners: "0.0.0.0" for IPv4, or "::" for clusters with IPv6 or with both families.
bindAddress: "0.0.0.0"

# Omits the user and group ids of the pods, which are otherwise 65532, so that OpenShift can assign them.
openShift: false
# Fields that override those in the security context of every pod, such as runAsUser and fsGroup.
podSecurityContext: {}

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

# Whether brokers must be spread evenly over the nodes ("DoNotSchedule"), or only should be ("ScheduleAnyway").
# Nodes with a taint that the brokers do not tolerate are left out. A node without capacity for a broker still counts,
# so with "DoNotSchedule" no other node gets a second broker: exclude such a node with `nodeSelector` or `affinity`.
spread: DoNotSchedule
# While fewer nodes than this are available, as during a drain, a broker waits instead of sharing a node. Kubernetes
# does not separate two brokers later. Needs "DoNotSchedule".
minNodes: 0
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
extraVolumes: []
extraVolumeMounts: []
serviceAccountName: ""

# Broker settings from Secrets, such as `http.password: {name: metrics, key: password}`.
secretSettings: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It enables TLS on all ports.
  secretName: ""
  # Reads the Secret's tls-combined.pem instead, so that a renewed certificate needs no restart.
  combined: false
  # The setting peer.tls. A running cluster needs one upgrade each for "accept", "connect" and "require".
  # `auth` without a Secret here needs "off", which leaves the peer port to the NetworkPolicy.
  peers: require

auth:
  # A Secret with the `password` of the first user, who is a super user. It enables SASL and ACLs.
  secretName: ""
  user: admin

external:
  # HOST:PORT at which outside clients reach each broker, in the order of the ids.
  addresses: []
  # The type of each broker's Service. With NodePort, PORT is the node port.
  type: LoadBalancer
  # Annotations of those Services; {id} and {host} are replaced.
  annotations: {}
  # The networks that the load balancers admit; empty: all.
  sourceRanges: []
  # Permits external addresses without `tls` and `auth`.
  allowInsecure: false

racks:
  # Pods are spread over the values of this node label. The pod's label of the same name is the broker's rack.
  topologyKey: ""
  # The rack of each broker, in the order of the ids, instead of the pod's label.
  names: []

tieredStorage:
  url: ""  # s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, or file:///PATH on a shared volume
  region: ""  # of S3
  account: ""  # of Azure
  endpoint: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, with AZURE_STORAGE_KEY, or with Google's key.json.
  secretName: ""
  # Instead of a Secret: a role of AWS, or an identity of Azure, that trusts `serviceAccountName`. On GKE, use the
  # setting `remote.storage.credentials: instance`.
  roleArn: ""
  tenantId: ""
  clientId: ""

# Topics by name, each with optional `partitions` and `settings`. After an installation or upgrade, a Job waits until the
# cluster is healthy, creates the missing topics, and applies the settings. It deletes no topic and no setting, and does
# not change the partitions of an existing topic.
topics: {}

# Files for `tidelog apply`, which the same Job executes after it has created `topics`.
apply:
  # The text of each file by its name, as from --set-file 'apply.files.cluster\.toml=cluster.toml'.
  files: {}
  # A Secret whose keys become the variables that the files refer to.
  secretName: ""
  # Further options, such as --prune.
  flags: []

# Any of amqp, mqtt, pubsub, redis, registry, rest, sqs and stomp.
frontEnds: []

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

networkPolicy:
  # Admits only brokers to the peer port, and everyone to the other ports. Set it to false if policies of your own cover
  # the brokers, because Kubernetes allows what any policy allows.
  peers: true
  # Restricts all ports.
  enabled: false
  # `from` entries for the client ports and for the HTTP port; empty: the pods of this namespace.
  clients: []
  monitoring: []
