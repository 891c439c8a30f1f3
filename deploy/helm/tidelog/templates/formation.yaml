# A container reads this value when it starts. It is not in the pod template, so that changing it restarts no broker.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tidelog.name" . }}-formation
  labels: {{- include "tidelog.labels" . | nindent 4 }}
data:
  cluster.formation.enable: {{ include "tidelog.mayForm" . | quote }}
