apiVersion: v2
name: tidelog
description: A cluster of Tidelog brokers, a replicated commit log that Kafka clients use unchanged
type: application
version: 0.3.0
appVersion: "0.1.0"
# The pod ordinal comes from a label that StatefulSets set since Kubernetes 1.28.
kubeVersion: ">=1.28.0-0"
