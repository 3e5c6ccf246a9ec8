{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "hypercache.selector" . | nindent 6 }}
      app.kubernetes.io/component: discovery
  endpoints:
    - port: http
      authorization:
        credentials:
          name: {{ include "hypercache.secretName" . | quote }}
          key: password
{{- end }}
