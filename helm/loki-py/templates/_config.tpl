{{/*
The loki-py configuration file. Per-pod settings come from the
environment (--config.expand-env) or from --set. It contains no secrets.
*/}}

{{- define "loki-py.config" -}}
{{- $written := include "loki-py.configWritten" . | fromYaml -}}
{{- $text := toYaml (mergeOverwrite $written .Values.loki.config) -}}
{{- /* The expansion halves these pairs, and the values must keep them. */ -}}
{{- $text = $text | replace "\\" "\\\\" | replace "$$" "$$$$" | replace "$$$${" "$${" -}}
{{- /* Quoted, so that YAML does not parse an address or a password as a number. */ -}}
{{- range $name := list "POD_NAME" "POD_IP" "ZONE" "ETCD_PASSWORD" "LOGIN_CLIENT_SECRET" "LOGIN_COOKIE_SECRET" -}}
{{- $text = replace (printf "FROM_ENV_%s" $name) (printf "'${%s}'" $name) $text -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{- define "loki-py.configWritten" -}}
{{- if kindIs "bool" .Values.loki.authEnabled }}
auth_enabled: {{ .Values.loki.authEnabled }}
{{- end }}
server:
  http_listen_address: {{ trimAll "[]" .Values.loki.listenAddress | quote }}
  http_listen_port: 3100
  grpc_listen_address: {{ trimAll "[]" .Values.loki.listenAddress | quote }}
  grpc_listen_port: 9095
  graceful_shutdown_timeout: {{ printf "%ds" (int .Values.loki.gracefulShutdownSeconds) }}
  log_level: {{ .Values.loki.logLevel }}
  log_format: {{ .Values.loki.logFormat }}
otlp:
  grpc_listen_port: 4317
common:
  path_prefix: /var/loki-py
  instance_id: FROM_ENV_POD_NAME
  {{- if include "loki-py.hasEtcd" . }}
  instance_addr: FROM_ENV_POD_IP
  replication_factor: {{ include "loki-py.replicationFactor" . }}
  ring:
    {{- include "loki-py.configRing" . | nindent 4 }}
  {{- end }}
  {{- if eq .Values.storage.type "s3" }}
  storage:
    s3:
      {{- with .Values.storage.s3 }}
      bucketnames: {{ .bucket | quote }}
      region: {{ .region | quote }}
      endpoint: {{ .endpoint | quote }}
      s3forcepathstyle: {{ .forcePathStyle }}
      insecure: {{ .insecure }}
      {{- end }}
  {{- else if eq .Values.storage.type "azure" }}
  storage:
    azure:
      {{- with .Values.storage.azure }}
      container_name: {{ .container | quote }}
      account_name: {{ default "" .accountName | quote }}
      endpoint_suffix: {{ default "" .endpointSuffix | quote }}
      {{- end }}
  {{- else if eq .Values.storage.type "gcs" }}
  storage:
    gcs:
      bucket_name: {{ .Values.storage.gcs.bucket | quote }}
  {{- end }}
{{- with include "loki-py.memcachedAddresses" . }}
chunk_store_config:
  chunk_cache_config:
    memcached_client:
      addresses: {{ . | quote }}
      timeout: {{ $.Values.memcached.timeout }}
      max_item_size: {{ printf "%dMB" (int $.Values.memcached.maxItemMb) }}
{{- end }}
{{- with .Values.loki.limits }}
limits_config:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- include "loki-py.configSecurity" (default dict .Values.security) }}
runtime_config:
  file: /etc/loki-py/runtime/overrides.yaml
  period: 10s
{{- end -}}

{{/* Only what is set. Takes `security`. */}}
{{- define "loki-py.configSecurity" -}}
{{- $security := dict -}}
{{- range $key := list "tokens" "issuers" -}}
{{- with get $ $key -}}
{{- $security = merge $security (dict "enabled" true $key .) -}}
{{- end -}}
{{- end -}}
{{- with .login -}}
{{- if .url -}}
{{- $login := dict "url" .url "issuer" .issuer "client_id" .clientId "scopes" .scopes "session_duration" .sessionDuration "cookie_secret" "FROM_ENV_LOGIN_COOKIE_SECRET" -}}
{{- if .clientSecretKey -}}
{{- $_ := set $login "client_secret" "FROM_ENV_LOGIN_CLIENT_SECRET" -}}
{{- end -}}
{{- $_ := set $security "login" $login -}}
{{- end -}}
{{- end -}}
{{- if .auditReads -}}
{{- $_ := set $security "audit_reads" true -}}
{{- end -}}
{{- with $security }}
security:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if .labelPolicyHeader }}
lbac: {enabled: true}
{{- end }}
{{- end -}}

{{- define "loki-py.configRing" -}}
heartbeat_period: {{ .Values.ring.heartbeatPeriod }}
heartbeat_timeout: {{ .Values.ring.heartbeatTimeout }}
{{- if .Values.ring.zones }}
zone_awareness_enabled: true
instance_availability_zone: FROM_ENV_ZONE
{{- end }}
kvstore:
  store: etcd
  etcd:
    endpoints:
      {{- include "loki-py.etcdEndpoints" . | nindent 6 }}
    {{- with .Values.etcd.external }}
    {{- if .username }}
    username: {{ .username | quote }}
    password: FROM_ENV_ETCD_PASSWORD
    {{- end }}
    {{- if .tls.enabled }}
    tls_enabled: true
    tls_ca_path: /etc/loki-py/etcd-tls/ca.crt
    {{- if .tls.mutual }}
    tls_cert_path: /etc/loki-py/etcd-tls/tls.crt
    tls_key_path: /etc/loki-py/etcd-tls/tls.key
    {{- end }}
    tls_server_name: {{ .tls.serverName | quote }}
    {{- end }}
    {{- end }}
{{- end -}}
