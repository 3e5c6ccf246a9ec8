{{- if and .Values.serviceAccountAnnotations (or .Values.serviceAccountName (not (include "hypercache.rbac" .))) }}
{{- fail "serviceAccountAnnotations are for the chart's own account: it needs rbac.create, and no serviceAccountName" }}
{{- end }}
{{- if include "hypercache.rbac" . }}
{{- $name := include "hypercache.name" . }}
# Lets the pre-stop hook tell a scale-down from a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - kind: ServiceAccount
    name: {{ .Values.serviceAccountName | default $name | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- if not .Values.serviceAccountName }}
---
# Not the namespace's default account, whose token may allow more. The pods still need its access to the registry.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- with (lookup "v1" "ServiceAccount" .Release.Namespace "default").imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
