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
{{- $config := .Values.config }}
{{- if (.Values.tls).existingSecret }}
{{- $tls := dict "port" 0 "tls-port" 6379 "https-port" 8443 "http-plaintext" "no" "tls-cluster" "yes" }}
{{- $_ := set $tls "tls-auth-clients" (ternary "no" "yes" (not .Values.tls.authClients)) }}
{{- range $name, $file := dict "tls-cert-file" "tls.crt" "tls-key-file" "tls.key" "tls-ca-cert-file" "ca.crt" }}
{{- $_ := set $tls $name (print "/etc/hypercache/tls/" $file) }}
{{- end }}
{{- range $name, $value := $tls }}
- --{{ $name }}={{ $value }}
{{- end }}
{{- $own = concat $own (keys $tls) }}
{{- else if or (.Values.tls).authClients (.Values.tls).serverName }}
{{- fail "tls.authClients and tls.serverName need tls.existingSecret" }}
{{- else if has (toString (get $config "http-plaintext")) (list "no" "false") }}
{{- fail "config.http-plaintext would lock out the pre-stop hook: set tls.existingSecret instead" }}
{{- end }}
{{- $secrets := list "requirepass" "cluster-secret" "cluster-secret-also" }}
{{- range $name, $values := $config }}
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

{{- define "hypercache.serverName" -}}
{{- .Values.tls.serverName | default (printf "%s.%s.svc" (include "hypercache.name" .) .Release.Namespace) -}}
{{- end }}

{{/* The flags with which `hypercache cluster` reaches the node of its own pod, as a list. */}}
{{- define "hypercache.clientFlags" -}}
{{- if (.Values.tls).existingSecret }}
- --http=https://127.0.0.1:8443
- --sni={{ include "hypercache.serverName" . }}
- --cacert=/etc/hypercache/tls/ca.crt
{{- if .Values.tls.authClients }}
- --cert=/etc/hypercache/tls/tls.crt
- --key=/etc/hypercache/tls/tls.key
{{- end }}
{{- end }}
{{- end }}
