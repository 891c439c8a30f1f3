# A topic, and a user that reads and writes it. The operator stores the user's password in the Secret `shop`.
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: orders
  labels: {strimzi.io/cluster: tidelog}
spec:
  partitions: 6
  replicas: 3
  config:
    retention.ms: 1209600000
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: shop
  labels: {strimzi.io/cluster: tidelog}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: orders}
        operations: [Read, Write]
      - resource: {type: group, name: shop-, patternType: prefix}
        operations: [Read]
  quotas:
    producerByteRate: 10000000
