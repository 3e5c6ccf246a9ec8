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
    {{- with (.Values.tls).existingSecret }}
    - port: https
      scheme: https
      tlsConfig:
        serverName: {{ include "hypercache.serverName" $ | quote }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
        {{- if $.Values.tls.authClients }}
        cert:
          secret: {name: {{ quote . }}, key: tls.crt}
        keySecret: {name: {{ quote . }}, key: tls.key}
        {{- end }}
    {{- else }}
    - port: http
    {{- end }}
      authorization:
        credentials:
          name: {{ include "hypercache.secretName" . | quote }}
          key: password
{{- end }}
