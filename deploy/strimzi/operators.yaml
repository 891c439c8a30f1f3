# Strimzi's standalone operators, for the release `tidelog` in the namespace `logs`.
# Read docs/guides/strimzi.md first, because the User Operator deletes the users that it does not know.

# The Topic Operator reads the brokers' CA through the API.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: strimzi-tidelog
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [strimzi-tidelog], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: strimzi-tidelog
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: strimzi-tidelog}
subjects:
  - {kind: ServiceAccount, name: strimzi-topic-operator, namespace: logs}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidelog-topics
spec:
  # Two operators must never run at once.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: tidelog-topics}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidelog-topics, app.kubernetes.io/part-of: strimzi}
    spec:
      serviceAccountName: strimzi-topic-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: operator
          image: STRIMZI_OPERATOR_IMAGE
          args: [/opt/strimzi/bin/topic_operator_run.sh]
          env:
            - {name: STRIMZI_NAMESPACE, value: logs}
            - {name: STRIMZI_KAFKA_BOOTSTRAP_SERVERS, value: "tidelog.logs.svc.cluster.local:9092"}
            - {name: STRIMZI_RESOURCE_LABELS, value: strimzi.io/cluster=tidelog}
            - {name: STRIMZI_CLUSTER_NAMESPACE, value: logs}
            - {name: STRIMZI_SECURITY_PROTOCOL, value: SASL_SSL}
            - {name: STRIMZI_TLS_TRUSTED_CERTS_SECRET_NAME, value: strimzi-tidelog}
            - {name: STRIMZI_SASL_ENABLED, value: "true"}
            - {name: STRIMZI_SASL_MECHANISM, value: scram-sha-512}
            - {name: STRIMZI_SASL_USERNAME, value: strimzi}
            - name: STRIMZI_SASL_PASSWORD
              valueFrom:
                secretKeyRef: {name: strimzi-tidelog, key: password}
          readinessProbe:
            httpGet: {path: /ready, port: 8080}
          livenessProbe:
            httpGet: {path: /healthy, port: 8080}
            initialDelaySeconds: 60
          resources:
            requests: {cpu: 100m, memory: 384Mi}
            limits: {memory: 384Mi}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tidelog-users
spec:
  # Two operators must never run at once.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: tidelog-users}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidelog-users, app.kubernetes.io/part-of: strimzi}
    spec:
      serviceAccountName: strimzi-user-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: operator
          image: STRIMZI_OPERATOR_IMAGE
          args: [/opt/strimzi/bin/user_operator_run.sh]
          env:
            - {name: STRIMZI_NAMESPACE, value: logs}
            - {name: STRIMZI_KAFKA_BOOTSTRAP_SERVERS, value: "tidelog.logs.svc.cluster.local:9092"}
            - {name: STRIMZI_LABELS, value: strimzi.io/cluster=tidelog}
            # Every other user without a KafkaUser is deleted.
            - {name: STRIMZI_IGNORED_USERS_PATTERN, value: 'admin|strimzi|\*|ANONYMOUS'}
            # The names are required, but only users with certificates need these Secrets.
            - {name: STRIMZI_CA_CERT_NAME, value: clients-ca-cert}
            - {name: STRIMZI_CA_KEY_NAME, value: clients-ca}
            - {name: STRIMZI_CLUSTER_CA_CERT_SECRET_NAME, value: strimzi-tidelog}
            - name: PASSWORD
              valueFrom:
                secretKeyRef: {name: strimzi-tidelog, key: password}
            - name: STRIMZI_KAFKA_ADMIN_CLIENT_CONFIGURATION
              value: |
                security.protocol=SASL_SSL
                sasl.mechanism=SCRAM-SHA-512
                sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="strimzi" password="$(PASSWORD)";
          readinessProbe:
            httpGet: {path: /ready, port: 8081}
          livenessProbe:
            httpGet: {path: /healthy, port: 8081}
            initialDelaySeconds: 60
          resources:
            requests: {cpu: 100m, memory: 384Mi}
            limits: {memory: 384Mi}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
