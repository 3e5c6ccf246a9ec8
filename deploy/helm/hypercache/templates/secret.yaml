{{- if not .Values.auth.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "hypercache.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
type: Opaque
data:
  {{- range $key, $given := dict "password" .Values.auth.password "cluster-secret" .Values.auth.clusterSecret }}
  {{ $key }}: {{ coalesce (b64enc $given) (get $kept $key) (randAlphaNum 43 | b64enc) | quote }}
  {{- end }}
  {{- with .Values.auth.clusterSecretAlso }}
  cluster-secret-also: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
