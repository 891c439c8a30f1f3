# Three zones on GKE with little traffic between them; see docs/guides/zones.md.
seedBrokers: 3
racks:
  topologyKey: topology.kubernetes.io/zone
# Has the role Storage Object User on the bucket.
serviceAccountName: tidelog
tieredStorage:
  url: gs://example-bucket/tidelog
settings:
  remote.storage.credentials: instance
  remote.replication.linger.ms: 250
topics:
  clicks:
    partitions: 6
    settings:
      remote.replication.enable: true
      remote.storage.enable: true
      local.retention.ms: 21600000
  orders:
    settings:
      leader.racks: europe-west1-b,europe-west1-c
