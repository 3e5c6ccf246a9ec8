{{/*
A StatefulSet's name has at most 52 characters: its pods get a label with the name and a hash.
A Service's name begins with a letter. It is also Prometheus's job, in which the alerts look for "hypercache".
*/}}
{{- define "hypercache.name" -}}
{{- $name := ternary .Release.Name (printf "%s-hypercache" .Release.Name) (contains "hypercache" .Release.Name) -}}
{{- if not (regexMatch "^[a-z].{0,51}$" $name) -}}
{{- $name = printf "hypercache-%s-%s" (trunc 32 .Release.Name) (sha256sum .Release.Name | trunc 8) -}}
{{- end -}}
{{- $name | replace "." "-" -}}
{{- end }}

{{- define "hypercache.secretName" -}}
{{- .Values.auth.existingSecret | default (include "hypercache.name" .) -}}
{{- end }}

{{- define "hypercache.selector" -}}
app.kubernetes.io/name: hypercache
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "hypercache.labels" -}}
{{ include "hypercache.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "hypercache.metadata" -}}
name: {{ include "hypercache.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "hypercache.labels" . | nindent 2 }}
{{- end }}

{{/* `config` as flags. YAML reads yes as true, Helm prints 1000000 as 1e+06, and Kubernetes expands $(NAME). */}}
{{- define "hypercache.flags" -}}
{{- $own := list "node-id" "dir" "port" "http-port" "gossip-port" "join" "bootstrap-expect" "advertise-address" "zone" }}
{{- $secrets := list "requirepass" "cluster-secret" "cluster-secret-also" }}
{{- range $name, $values := .Values.config }}
{{- if has $name $own }}{{ fail (printf "config.%s is set by the chart" $name) }}{{ end }}
{{- if has $name $secrets }}{{ fail (printf "config.%s would show on the command line: set it under auth" $name) }}{{ end }}
{{- if and (eq $name "user") (regexMatch "\\s[\"']?>" (toString $values)) }}
{{- fail "config.user would show a password on the command line: give its #hash, or set HYPERCACHE_USER_FILE under extraEnv" }}
{{- end }}
{{- range $value := ternary $values (list $values) (kindIs "slice" $values) }}
{{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end }}
{{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
- {{ printf "--%s=%v" $name $value | replace "$" "$$" | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if pods may read the size of the StatefulSet. `--reuse-values` lacks the defaults of newer charts. */}}
{{- define "hypercache.rbac" -}}
{{- if dig "create" true (.Values.rbac | default dict) }}yes{{ end -}}
{{- end }}
