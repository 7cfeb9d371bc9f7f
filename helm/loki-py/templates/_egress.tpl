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
{{- if include "loki-py.mayUseAwsRole" . -}}
{{- $addresses = append $addresses "sts:443" -}}
{{- end -}}
{{- $buckets := dig "feeder" "sources" list .Values.loki.config | toJson -}}
{{- if or (eq .Values.storage.type "azure") (contains "az://" $buckets) -}}
{{- $addresses = append $addresses "azure:443" -}}
{{- end -}}
{{- if or (eq .Values.storage.type "gcs") (contains "gs://" $buckets) -}}
{{- $addresses = append $addresses "gcs:443" -}}
{{- if not (include "loki-py.hasGcsSecret" .) -}}
{{- /* GKE serves a pod's identity on one of these, depending on its data plane. */ -}}
{{- $addresses = concat $addresses (list "metadata:80" "metadata:988") -}}
{{- end -}}
{{- end -}}
{{- with dig "chunk_store_config" "chunk_cache_config" "redis" "endpoint" "" .Values.loki.config -}}
{{- $addresses = concat $addresses (splitList "," .) (list "redis:6379") -}}
{{- end -}}
{{- /* Alertmanagers, remote-write receivers, proxies, identity providers. loki-py does not connect to the URLs under `server`. */ -}}
{{- $settings := list (omit .Values.loki.config "server") (.Values.security).issuers .Values.loki.limits .Values.loki.overrides | toJson -}}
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

{{/* Whether S3 or SQS is used without keys: "true" or nothing. */}}
{{- define "loki-py.mayUseAwsRole" -}}
{{- $config := include "loki-py.config" . | fromYaml -}}
{{- $store := default dict (($config.common).storage).s3 -}}
{{- $feeder := default dict $config.feeder -}}
{{- $clients := compact (list $store $feeder.s3) -}}
{{- $feedsFromAws := ($feeder.sqs).queue_url -}}
{{- range $feeder.sources -}}
{{- $feedsFromAws = or $feedsFromAws (not (regexMatch "^(az|gs)://" (toString .bucket))) -}}
{{- end -}}
{{- if and $feedsFromAws (not $feeder.s3) -}}
{{- $clients = append $clients $store -}}
{{- end -}}
{{- $isNeeded := false -}}
{{- range $clients -}}
{{- $isNeeded = or $isNeeded (not .access_key_id) -}}
{{- end -}}
{{- /* The Secret's keys are in the environment, where every client finds them. */ -}}
{{- if and $isNeeded (not (and (eq .Values.storage.type "s3") .Values.storage.s3.existingSecret)) -}}true{{- end -}}
{{- end -}}

{{/* The addresses that issue credentials on port 80, as a JSON list of CIDRs. */}}
{{- define "loki-py.credentialEndpoints" -}}
{{- $cidrs := list -}}
{{- if include "loki-py.mayUseAwsRole" . -}}
{{- /* The agent of EKS Pod Identity. */ -}}
{{- $cidrs = list "169.254.170.23/32" "fd00:ec2::23/128" -}}
{{- end -}}
{{- /* Azure's managed identities; its workload identity needs only port 443. */ -}}
{{- if regexMatch `"use_managed_identity":true|"user_assigned_id":"[^"]` (toJson .Values.loki.config) -}}
{{- $cidrs = append $cidrs "169.254.169.254/32" -}}
{{- end -}}
{{- toJson $cidrs -}}
{{- end -}}
