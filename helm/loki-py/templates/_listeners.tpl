{{/*
Where and how loki-py listens. Read from the final configuration, because loki.config
can add, move and turn off listeners.
*/}}

{{/* "http" or "https". The admin listener and OTLP over gRPC use the same TLS settings. */}}
{{- define "loki-py.scheme" -}}
{{- if ((.Values.loki.config.server).http_tls_config).cert_file -}}https{{- else -}}http{{- end -}}
{{- end -}}

{{/*
The listeners that other pods can reach, as a JSON mapping from the port's name to
port, protocol and components. Rejects listeners that cannot work in a pod.
*/}}
{{- define "loki-py.listeners" -}}
{{- $config := include "loki-py.config" . | fromYaml -}}
{{- $server := default dict $config.server -}}
{{- $otlp := default dict $config.otlp -}}
{{- $syslog := default dict $config.syslog -}}
{{- $http := $server.http_listen_address -}}
{{- $writers := list "single-binary" "write" -}}
{{- $all := concat $writers (list "read" "backend" "feeder") -}}
{{- /* Each row: setting, port, address, components. */ -}}
{{- $rows := dict
  "http-metrics" (list "server.http_listen_port" $server.http_listen_port $http $all)
  "grpc" (list "server.grpc_listen_port" $server.grpc_listen_port $server.grpc_listen_address $all)
  "otlp-grpc" (list "otlp.grpc_listen_port" $otlp.grpc_listen_port (default $http $otlp.grpc_listen_address) $writers)
  "syslog-tcp" (list "syslog.tcp_listen_port" $syslog.tcp_listen_port (default $http $syslog.listen_address) $writers)
  "syslog-udp" (list "syslog.udp_listen_port" $syslog.udp_listen_port (default $http $syslog.listen_address) $writers)
  "flight" (list "lake.flight_listen_port" ($config.lake).flight_listen_port $http (append $writers "read"))
-}}
{{- with $server.admin_listen_address -}}
{{- $_ := set $rows "admin" (list "server.admin_listen_port" (dig "admin_listen_port" 3101 $server) . $all) -}}
{{- end -}}
{{- /* A single process may serve both kinds of gRPC pushes on one port. */ -}}
{{- if and (not (include "loki-py.hasEtcd" .)) (eq (int $server.grpc_listen_port) (int $otlp.grpc_listen_port)) -}}
{{- $_ := unset $rows "grpc" -}}
{{- end -}}
{{- $listeners := dict -}}
{{- $taken := dict -}}
{{- range $name, $row := $rows -}}
{{- $setting := index $row 0 -}}
{{- $port := index $row 1 | default 0 -}}
{{- if not (regexMatch `^[0-9]+$` (toString $port)) -}}
{{- fail (printf "loki.config.%s is %v: set it to a number, which Services and probes need" $setting $port) -}}
{{- end -}}
{{- if and (int $port) (not (regexMatch `^(127\.[0-9.]+|localhost|::1)$` (index $row 2 | toString))) -}}
{{- $protocol := eq $name "syslog-udp" | ternary "UDP" "TCP" -}}
{{- $key := printf "%s port %d" $protocol (int $port) -}}
{{- with get $taken $key -}}
{{- fail (printf "%s and %s both use %s: change one of them in loki.config" . $setting $key) -}}
{{- end -}}
{{- $_ := set $taken $key $setting -}}
{{- $_ := set $listeners $name (dict "port" (int $port) "protocol" $protocol "components" (index $row 3)) -}}
{{- end -}}
{{- end -}}
{{- if not (hasKey $listeners "http-metrics") -}}
{{- fail "probes cannot reach loki-py: set loki.listenAddress to 0.0.0.0 or ::, and in loki.config set neither a loopback server.http_listen_address nor server.http_listen_port: 0" -}}
{{- end -}}
{{- toJson $listeners -}}
{{- end -}}

{{/* The listeners of one component, in the same form. Takes root, component. */}}
{{- define "loki-py.componentListeners" -}}
{{- $own := dict -}}
{{- range $name, $listener := include "loki-py.listeners" .root | fromJson -}}
{{- if has $.component $listener.components -}}
{{- $_ := set $own $name $listener -}}
{{- end -}}
{{- end -}}
{{- toJson $own -}}
{{- end -}}

{{/* The number of a listener's port; empty if other pods cannot reach it. Takes root, name. */}}
{{- define "loki-py.port" -}}
{{- with get (include "loki-py.listeners" .root | fromJson) .name -}}{{ int .port }}{{- end -}}
{{- end -}}
