{{/* The settings that the chart derives from its values. */}}
{{- define "warifu.managedSettings" -}}
listen: 0.0.0.0:8080
metrics_listen: 0.0.0.0:9090
drain_delay: {{ .drainDelaySeconds }}s
shutdown_timeout: {{ .shutdownTimeoutSeconds }}s
{{- if eq .store "sql" }}
store_file: {{ .database.urlFile | default (print "/run/warifu/store/" .database.key) | quote }}
journal: /data/journal
{{- else }}
data: /data/store
{{- end }}
{{- if .tls.insecure }}
insecure_listen: true
{{- else }}
tls_cert_file: /run/warifu/tls/tls.crt
tls_key_file: /run/warifu/tls/tls.key
{{- end }}
{{- if .keys.existingSecret }}
page_token_key_file: /run/warifu/keys/page-token
log_hash_key_file: /run/warifu/keys/log-hash
{{- end }}
{{- with .sealKeys.ids }}
seal_key_files: {{ range $i, $id := . }}{{ if $i }},{{ end }}{{ $id }}=/run/warifu/seal/{{ $id }}{{ end }}
{{- end }}
{{- range $setting, $file := .secretFiles }}
{{ $setting }}: /run/warifu/{{ replace "_" "-" $setting }}/{{ $file.key }}
{{- end }}
{{- end }}

{{/*
Settings are environment variables rather than a ConfigMap. Old pods thus keep theirs during a
failed rollout, the migration hook has them on the first install, and `kubectl exec` inherits them.
*/}}
{{- define "warifu.env" -}}
{{- $variables := dict }}
{{- if and (eq .store "embedded") ((.resources).limits).memory }}
  {{- $limit := dict "resourceFieldRef" (dict "resource" "limits.memory" "divisor" "1") }}
  {{- $_ := set $variables "WARIFU_MEMORY_LIMIT" (dict "valueFrom" $limit) }}
{{- end }}
{{- range $setting, $value := merge (include "warifu.managedSettings" . | fromYaml) (default dict .settings) }}
  {{- /* toString would print a million as 1e+06. Kubernetes expands an unescaped $(NAME). */}}
  {{- $text := kindIs "string" $value | ternary $value (toJson $value) | replace "$" "$$" }}
  {{- $_ := set $variables (print "WARIFU_" (upper $setting)) (dict "value" $text) }}
{{- end }}
{{- /* Server-side apply rejects a repeated name. */}}
{{- range .env }}
  {{- $_ := unset $variables .name }}
{{- end }}
{{- $env := list }}
{{- range $name, $source := $variables }}
  {{- $env = append $env (set $source "name" $name) }}
{{- end }}
{{- concat $env (.env | default list) | toYaml }}
{{- end }}
