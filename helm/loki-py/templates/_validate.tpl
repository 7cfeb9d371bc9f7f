{{/* Rejects combinations of values that match the schema but cannot work. */}}

{{- define "loki-py.validate" -}}
{{- $zones := len .Values.ring.zones -}}
{{- $count := (include "loki-py.writers" . | fromJson).count | int -}}
{{- $isCluster := or (eq .Values.deploymentMode "SimpleScalable") (gt $count 1) -}}
{{- $factor := include "loki-py.replicationFactor" . | int -}}
{{- if and $isCluster (eq .Values.storage.type "filesystem") -}}
{{- fail "multiple processes need a shared bucket: set storage.type to s3, azure or gcs" -}}
{{- end -}}
{{- if and $isCluster (not (include "loki-py.hasEtcd" .)) -}}
{{- fail "multiple processes need etcd for the ring: set etcd.enabled or etcd.external.endpoints" -}}
{{- end -}}
{{- $common := default dict .Values.loki.config.common -}}
{{- if gt ($common.replication_factor | int) $count -}}
{{- fail (printf "loki.config.common.replication_factor is %d, but there are only %d ingesters" ($common.replication_factor | int) $count) -}}
{{- end -}}
{{- if and (include "loki-py.hasEtcd" .) (ne (default "etcd" (($common.ring).kvstore).store) "etcd") -}}
{{- fail "the ring is in etcd: remove loki.config.common.ring.kvstore.store" -}}
{{- end -}}
{{- if and (.Values.loki.config.memberlist).join_members (not (include "loki-py.hasEtcd" .)) -}}
{{- fail "loki-py has no memberlist: remove loki.config.memberlist, and set etcd.enabled for a cluster" -}}
{{- end -}}
{{- if and .Values.etcd.enabled .Values.etcd.external.endpoints -}}
{{- fail "etcd.enabled and etcd.external.endpoints are mutually exclusive" -}}
{{- end -}}
{{- if and .Values.etcd.enabled (not .Values.etcd.persistence.enabled) (gt (int .Values.etcd.replicas) 1) -}}
{{- fail "an etcd member that lost its data cannot rejoin the others: set etcd.persistence.enabled to true, or etcd.replicas to 1" -}}
{{- end -}}
{{- if and .Values.memcached.enabled .Values.memcached.external.addresses -}}
{{- fail "memcached.enabled and memcached.external.addresses are mutually exclusive" -}}
{{- end -}}
{{- if and (eq .Values.storage.type "s3") (not .Values.storage.s3.bucket) -}}
{{- fail "storage.type is s3, but storage.s3.bucket is empty" -}}
{{- end -}}
{{- if eq .Values.storage.type "azure" -}}
{{- if not (dig "azure" "container" "" .Values.storage) -}}
{{- fail "storage.type is azure, but storage.azure.container is empty" -}}
{{- end -}}
{{- if not (or .Values.storage.azure.accountName .Values.storage.azure.existingSecret) -}}
{{- fail "storage.azure needs accountName, or an existingSecret with a connection string" -}}
{{- end -}}
{{- end -}}
{{- if and (eq .Values.storage.type "gcs") (not (dig "gcs" "bucket" "" .Values.storage)) -}}
{{- fail "storage.type is gcs, but storage.gcs.bucket is empty" -}}
{{- end -}}
{{- if gt $factor $count -}}
{{- fail (printf "loki.replicationFactor is %d, but there are only %d ingesters" $factor $count) -}}
{{- end -}}
{{- if and $zones (gt $factor $zones) -}}
{{- fail (printf "loki.replicationFactor is %d, but there are only %d zones" $factor $zones) -}}
{{- end -}}
{{- $zoneNames := list -}}
{{- range .Values.ring.zones -}}
{{- if has .name $zoneNames -}}
{{- fail (printf "ring.zones names %s twice" .name) -}}
{{- end -}}
{{- $zoneNames = append $zoneNames .name -}}
{{- end -}}
{{- if and .Values.gateway.enabled .Values.gateway.basicAuth.enabled (not .Values.gateway.basicAuth.existingSecret) -}}
{{- fail "gateway.basicAuth.enabled needs gateway.basicAuth.existingSecret" -}}
{{- end -}}
{{- if and .Values.gateway.enabled .Values.gateway.basicAuth.enabled .Values.gateway.basicAuth.tenantIsUser -}}
{{- $config := mergeOverwrite (include "loki-py.configWritten" . | fromYaml) .Values.loki.config -}}
{{- $isOff := eq (toString (dig "tenants_enabled" (dig "auth_enabled" "auto" $config) $config)) "false" -}}
{{- if and $isOff (not $config.auth_enabled) -}}
{{- fail "gateway.basicAuth.tenantIsUser needs tenancy, or all users share their lines: set loki.authEnabled to true" -}}
{{- end -}}
{{- end -}}
{{- with .Values.etcd.external -}}
{{- if and .tls.enabled (not .tls.existingSecret) -}}
{{- fail "etcd.external.tls.enabled needs etcd.external.tls.existingSecret" -}}
{{- end -}}
{{- if and .username (not .passwordSecret) -}}
{{- fail "etcd.external.username needs etcd.external.passwordSecret" -}}
{{- end -}}
{{- end -}}
{{- with (.Values.security).login -}}
{{- if and (or .url .clientId .existingSecret) (not (and .url .clientId .existingSecret $.Values.security.issuers)) -}}
{{- fail "security.login needs url, clientId and existingSecret, and its provider in security.issuers" -}}
{{- end -}}
{{- end -}}
{{- with .Values.security -}}
{{- if and .tokens $.Values.gateway.enabled $.Values.gateway.basicAuth.enabled -}}
{{- fail "gateway.basicAuth removes tokens from requests: use either it or security.tokens" -}}
{{- end -}}
{{- range .issuers -}}
{{- if not (or .audience $.Values.security.login.url) -}}
{{- fail "each of security.issuers needs an audience, unless it serves security.login" -}}
{{- end -}}
{{- end -}}
{{- if or (and .tokens (($.Values.loki.config).security).tokens) (and .issuers (($.Values.loki.config).security).issuers) -}}
{{- fail "loki.config.security would replace the list in security: set tokens and issuers in only one of them" -}}
{{- end -}}
{{- end -}}
{{- include "loki-py.validateListeners" . -}}
{{- $needed := add (int .Values.loki.gracefulShutdownSeconds) (int .Values.loki.preStopSleepSeconds) | int -}}
{{- /* `helm upgrade --reuse-values` from a release without feeders has no such values. */ -}}
{{- range $name := pick .Values "singleBinary" "write" "read" "backend" "feeder" | keys | sortAlpha -}}
{{- $given := int (index $.Values $name).terminationGracePeriodSeconds -}}
{{- if le $given $needed -}}
{{- fail (printf "%s.terminationGracePeriodSeconds is %d: it must exceed the %d s of loki.gracefulShutdownSeconds and loki.preStopSleepSeconds" $name $given $needed) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "loki-py.validateListeners" -}}
{{- $listeners := include "loki-py.listeners" . | fromJson -}}
{{- $server := default dict .Values.loki.config.server -}}
{{- $policy := .Values.networkPolicy -}}
{{- /* A TCP probe would call a pod ready during WAL replay, and a rollout would stop the next one. */ -}}
{{- if eq (($server.http_tls_config).client_auth_type | toString) "RequireAndVerifyClientCert" -}}
{{- fail "probes have no client certificate for mutual TLS: remove loki.config.server.http_tls_config.client_auth_type, and authenticate clients with loki.config.security" -}}
{{- end -}}
{{- if and (include "loki-py.hasEtcd" .) (not $listeners.grpc) (or (eq .Values.deploymentMode "SimpleScalable") .Values.ring.zones (gt (int .Values.singleBinary.replicas) 1)) -}}
{{- fail "the processes cannot reach each other: in loki.config set neither a loopback server.grpc_listen_address nor server.grpc_listen_port: 0" -}}
{{- end -}}
{{- if and $server.admin_listen_address (not $listeners.admin) (or .Values.serviceMonitor.enabled (and $policy.enabled $policy.webhooks)) -}}
{{- fail "serviceMonitor and networkPolicy.webhooks need to reach the admin listener: set loki.config.server.admin_listen_address to 0.0.0.0 or ::, with a port other than 0" -}}
{{- end -}}
{{- if and $policy.enabled .Values.gateway.enabled .Values.gateway.basicAuth.enabled (not $policy.directClients) (pick $listeners "syslog-tcp" "syslog-udp" "flight") -}}
{{- fail "syslog and Arrow Flight bypass gateway.basicAuth: list the peers that may use them in networkPolicy.directClients" -}}
{{- end -}}
{{- end -}}
