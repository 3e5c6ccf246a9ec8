# For clients: any ready pod serves any key.
apiVersion: v1
kind: Service
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "hypercache.selector" . | nindent 4 }}
  ports:
    - {name: resp, port: 6379, targetPort: resp}
    {{- if (.Values.tls).existingSecret }}
    - {name: https, port: 8443, targetPort: https}
    {{- else }}
    - {name: http, port: 8080, targetPort: http}
    {{- end }}
    {{- range $name := list "tls" "https" }}
    {{- with get $.Values.config (printf "%s-port" $name) | int }}
    - {name: {{ $name }}, port: {{ . }}}
    {{- end }}
    {{- end }}
---
# For `join`: pods must find each other before any is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "hypercache.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "hypercache.labels" . | nindent 4 }}
    app.kubernetes.io/component: discovery
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "hypercache.selector" . | nindent 4 }}
  ports:
    # Links between nodes use this port too, so a service mesh must not parse it as HTTP.
    - {name: http, port: 8080, targetPort: http, appProtocol: tcp}
    {{- if (.Values.tls).existingSecret }}
    - {name: https, port: 8443, targetPort: https}
    {{- end }}
    - {name: gossip, port: 7946, targetPort: gossip, protocol: UDP}
