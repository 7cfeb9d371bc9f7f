{{/*
The TCP ports outside the release that loki-py connects to, as a JSON list:
networkPolicy.egress.ports plus the ports of the addresses in the values.
*/}}

{{- define "loki-py.egressPorts" -}}
{{- $addresses := concat .Values.etcd.external.endpoints .Values.memcached.external.addresses -}}
{{- $services := eq .Values.storage.type "s3" | ternary (list .Values.storage.s3) list -}}
{{- with dig "feeder" "s3" dict .Values.loki.config -}}
{{- $services = append $services (dict "endpoint" (default "" .endpoint) "insecure" (default false .insecure)) -}}
{{- end -}}
{{- range $s3 := $services -}}
{{- $scheme := contains "://" $s3.endpoint | ternary "" ($s3.insecure | ternary "http://" "https://") -}}
{{- $addresses = append $addresses (print $scheme $s3.endpoint) -}}
{{- end -}}
{{- /* Alertmanagers, remote-write receivers, proxies, identity providers. loki-py does not connect to the URLs under `server`. */ -}}
{{- $settings := list (omit .Values.loki.config "server") .Values.loki.limits .Values.loki.overrides | toJson -}}
{{- $addresses = concat $addresses (regexFindAll `https?://[^/?#,"\s]+` $settings -1) -}}
{{- $ports := list -}}
{{- range .Values.networkPolicy.egress.ports -}}
{{- $ports = append $ports (int .) -}}
{{- end -}}
{{- range $address := $addresses -}}
{{- $port := regexFind `:[0-9]+(/|$)` $address | trimAll ":/" -}}
{{- $ports = append $ports (default (hasPrefix "http://" $address | ternary 80 443) $port | int) -}}
{{- end -}}
{{- uniq $ports | toJson -}}
{{- end -}}
