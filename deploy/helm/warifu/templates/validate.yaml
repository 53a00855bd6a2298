{{- /* Rules for which values.schema.json could not give a useful message. */}}
{{- with .Values }}
  {{- if eq (empty .tls.existingSecret) (empty .tls.insecure) }}
    {{- fail "set exactly one of tls.existingSecret and tls.insecure" }}
  {{- end }}
  {{- if ne (empty .sealKeys.existingSecret) (empty .sealKeys.ids) }}
    {{- fail "sealKeys.existingSecret and sealKeys.ids must be set together" }}
  {{- end }}
  {{- if and .ingress.enabled (not .ingress.host) }}
    {{- fail "ingress.host is required" }}
  {{- end }}
  {{- if and .serviceAccount.existingName .serviceAccount.annotations }}
    {{- fail "serviceAccount.annotations cannot be added to an existing account" }}
  {{- end }}
  {{- if eq .store "sql" }}
    {{- if eq (empty .database.existingSecret) (empty .database.urlFile) }}
      {{- fail "set exactly one of database.existingSecret and database.urlFile" }}
    {{- end }}
    {{- if not .keys.existingSecret }}
      {{- fail "keys.existingSecret is required, so that servers accept each other's page tokens" }}
    {{- end }}
  {{- end }}
  {{- if .autoscaling.enabled }}
    {{- if lt (int .autoscaling.maxReplicas) (int .replicas) }}
      {{- fail "autoscaling.maxReplicas must be at least replicas" }}
    {{- end }}
  {{- end }}

  {{- $reserved := dict
    "config" "use settings"
    "data" "use persistence"
    "drain_delay" "use drainDelaySeconds"
    "insecure_listen" "use tls.insecure"
    "journal" "the chart puts it on a volume; see journal.enabled"
    "listen" "use service.port"
    "log_hash_key_file" "use keys.existingSecret"
    "metrics_listen" "metrics are always on port 9090"
    "oidc_client_secret_file" "use secretFiles"
    "page_token_key_file" "use keys.existingSecret"
    "seal_key_files" "use sealKeys"
    "shutdown_timeout" "use shutdownTimeoutSeconds"
    "store" "use database.existingSecret"
    "store_file" "use database.urlFile"
    "tenants" "use 'warifu apply'"
    "tls_cert_file" "use tls.existingSecret"
    "tls_client_ca_file" "the kubelet's probes have no client certificate"
    "tls_key_file" "use tls.existingSecret"
    "webhook_secret_file" "use secretFiles"
  }}
  {{- range $setting, $advice := $reserved }}
    {{- if hasKey (default dict $.Values.settings) $setting }}
      {{- fail (printf "settings.%s is not allowed: %s" $setting $advice) }}
    {{- end }}
    {{- range $.Values.env }}
      {{- if eq .name (print "WARIFU_" (upper $setting)) }}
        {{- fail (printf "%s is not allowed in env: %s" .name $advice) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A StatefulSet adds 11 characters to its name in a label, which holds 63. */}}
{{- $name := include "warifu.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail (printf "choose another release name: %s must start with a letter, and have no dots and at most 52 characters" $name) }}
{{- end }}
