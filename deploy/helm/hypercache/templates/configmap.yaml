# The size of the cluster is kept out of the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
data:
  # All pods, not a fixed three: new pods that reach no old one must not create a second cluster.
  bootstrap-expect: {{ .Values.replicas | quote }}
  replicas: {{ min .Values.replicas (.Values.scaleDownTo | default .Values.replicas) | quote }}
