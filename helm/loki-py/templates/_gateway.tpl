{{/*
nginx in front of loki-py: pushes go to the writers, queries and the web UI to the
readers, rules to the backend. Other routes (flush, config, rings, metrics) get 404.
Names are resolved when nginx starts; the addresses of services do not change.
*/}}

{{- define "loki-py.gatewayUpstream" -}}
{{- $component := .component -}}
{{- if eq .root.Values.deploymentMode "SingleBinary" -}}
{{- $component = "single-binary" -}}
{{- end -}}
{{- $name := include "loki-py.componentName" (dict "root" .root "component" $component) -}}
upstream {{ .upstream }} {
  server {{ include "loki-py.domainName" (dict "root" .root "name" $name) }}:{{ .port }};
  keepalive 32;
}
{{- end -}}

{{/* Basic authentication, for one kind of upstream: proxy or grpc. Takes root, kind. */}}
{{- define "loki-py.gatewayUsers" -}}
{{- if .root.Values.gateway.basicAuth.enabled -}}
auth_basic "logs";
auth_basic_user_file /etc/loki-py/gateway-users/.htpasswd;
# nginx authenticates the user, so do not forward the password.
{{ .kind }}_set_header Authorization "";
{{- if .root.Values.gateway.basicAuth.tenantIsUser }}
{{ .kind }}_set_header X-Scope-OrgID $remote_user;
{{- end }}
{{- end -}}
{{- end -}}

{{/* One location per line. Takes prefix, scheme. */}}
{{- define "loki-py.gatewayRoutes" -}}
location = {{ .prefix }}/loki/api/v1/push { proxy_pass {{ .scheme }}://write; }
location = {{ .prefix }}/loki/api/v1/lines { proxy_pass {{ .scheme }}://write; }
location = {{ .prefix }}/loki/api/v1/backfill { proxy_pass {{ .scheme }}://write; }
location = {{ .prefix }}/api/prom/push { proxy_pass {{ .scheme }}://write; }
location = {{ .prefix }}/otlp/v1/logs { proxy_pass {{ .scheme }}://write; }
location = {{ .prefix }}/v1/logs { proxy_pass {{ .scheme }}://write; }
location {{ .prefix }}/loki/api/v1/rules { proxy_pass {{ .scheme }}://backend; }
location = {{ .prefix }}/loki/api/v1/test_rules { proxy_pass {{ .scheme }}://backend; }
location = {{ .prefix }}/loki/api/v1/alert_receivers { proxy_pass {{ .scheme }}://backend; }
location {{ .prefix }}/api/prom/rules { proxy_pass {{ .scheme }}://backend; }
location {{ .prefix }}/prometheus/api/v1/ { proxy_pass {{ .scheme }}://backend; }
location {{ .prefix }}/loki/api/ { proxy_pass {{ .scheme }}://read; }
location {{ .prefix }}/iceberg/ { proxy_pass {{ .scheme }}://read; }
location {{ .prefix }}/api/prom/ { proxy_pass {{ .scheme }}://read; }
location = {{ .prefix }}/ { proxy_pass {{ .scheme }}://read; }
location {{ .prefix }}/ui/ { proxy_pass {{ .scheme }}://read; }
location = {{ .prefix }}/session { proxy_pass {{ .scheme }}://read; }
location {{ .prefix }}/session/ { proxy_pass {{ .scheme }}://read; }
{{- end -}}

{{- define "loki-py.gatewayConfig" -}}
{{- $server := (include "loki-py.config" . | fromYaml).server -}}
{{- $scheme := include "loki-py.scheme" . -}}
{{- $httpPort := include "loki-py.port" (dict "root" . "name" "http-metrics") -}}
{{- $otlpPort := include "loki-py.port" (dict "root" . "name" "otlp-grpc") -}}
{{- /* Only on request: nginx does not start if it cannot open an IPv6 socket. */ -}}
{{- $hasIpv6 := or (contains ":" .Values.loki.listenAddress) (eq (toString $server.http_listen_address) "::") -}}
worker_processes 2;
pid /tmp/nginx.pid;
error_log stderr warn;
events {
  worker_connections 4096;
}
http {
  client_body_temp_path /tmp/client;
  proxy_temp_path /tmp/proxy;
  fastcgi_temp_path /tmp/fastcgi;
  uwsgi_temp_path /tmp/uwsgi;
  scgi_temp_path /tmp/scgi;
  server_tokens off;
  access_log off;
  # For tokens with many groups, and the cookies of a login.
  large_client_header_buffers 4 32k;
  proxy_buffer_size 16k;
  proxy_buffers 4 16k;
  map $http_upgrade $connection_wanted {
    default upgrade;
    "" "";
  }
  {{- range $component := list "write" "read" "backend" }}
  {{- include "loki-py.gatewayUpstream" (dict "root" $ "component" $component "upstream" $component "port" $httpPort) | nindent 2 }}
  {{- end }}
  server {
    listen 8080;
    {{- if $hasIpv6 }}
    listen [::]:8080;
    {{- end }}
    client_max_body_size {{ .Values.gateway.bodySizeMax }};
    proxy_http_version 1.1;
    proxy_request_buffering off;
    proxy_read_timeout {{ int .Values.gateway.readTimeoutSeconds }}s;
    # Keep the port: loki-py compares Host with the Origin header that browsers send.
    proxy_set_header Host $http_host;
    # The list of refused pushes names this address.
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $connection_wanted;
    {{- with include "loki-py.gatewayUsers" (dict "root" $ "kind" "proxy") }}
    {{- . | nindent 4 }}
    {{- end }}

    location = /ready {
      auth_basic off;
      default_type text/plain;
      return 200 "ready\n";
    }
    {{- $routes := include "loki-py.gatewayRoutes" (dict "prefix" "" "scheme" $scheme) }}
    {{- with default "" $server.http_path_prefix | trimAll "/" | regexFind `^[\w./~-]+$` }}
    {{- $prefixed := include "loki-py.gatewayRoutes" (dict "prefix" (print "/" .) "scheme" $scheme) }}
    {{- $routes = printf "%s\n%s\nlocation = /%s { proxy_pass %s://read; }" $routes $prefixed . $scheme }}
    {{- end }}
    {{- /* nginx rejects a repeated location, which a prefix such as /otlp causes. */}}
    {{- splitList "\n" $routes | uniq | join "\n" | nindent 4 }}
    location / { return 404; }
  }
  {{- if $otlpPort }}
  # OpenTelemetry over gRPC.
  {{- include "loki-py.gatewayUpstream" (dict "root" $ "component" "write" "upstream" "otlp" "port" $otlpPort) | nindent 2 }}
  server {
    listen 4317;
    {{- if $hasIpv6 }}
    listen [::]:4317;
    {{- end }}
    http2 on;
    client_max_body_size {{ .Values.gateway.bodySizeMax }};
    grpc_read_timeout {{ int .Values.gateway.readTimeoutSeconds }}s;
    grpc_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    {{- with include "loki-py.gatewayUsers" (dict "root" $ "kind" "grpc") }}
    {{- . | nindent 4 }}
    {{- end }}

    location = /opentelemetry.proto.collector.logs.v1.LogsService/Export {
      grpc_pass {{ eq $scheme "https" | ternary "grpcs" "grpc" }}://otlp;
    }
    location / { return 404; }
  }
  {{- end }}
}
{{- end -}}
