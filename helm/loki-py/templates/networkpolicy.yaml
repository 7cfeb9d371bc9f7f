{{- if .Values.networkPolicy.enabled -}}
{{- $policy := .Values.networkPolicy -}}
{{- $name := include "loki-py.fullname" . -}}
{{- $listeners := include "loki-py.listeners" . | fromJson -}}
{{- $everyone := list (dict "podSelector" (dict)) -}}
{{- $program := dict "key" "app.kubernetes.io/component" "operator" "In" "values" (list "single-binary" "write" "read" "backend" "feeder") -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" . "component" "network-policy") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "loki-py.releaseLabels" . | nindent 6 }}
    matchExpressions:
      - {{- toYaml $program | nindent 8 }}
  policyTypes:
    - Ingress
    {{- if $policy.egress.enabled }}
    - Egress
    {{- end }}
  ingress:
    # Instances of the release, and its gateway.
    - from:
        - podSelector:
            matchLabels:
              {{- include "loki-py.releaseLabels" . | nindent 14 }}
      ports:
        - port: http-metrics
        {{- if $listeners.grpc }}
        - port: grpc
        {{- end }}
    {{- if not .Values.gateway.enabled }}
    - from:
        {{- toYaml (default $everyone $policy.clients) | nindent 8 }}
      ports:
        - port: http-metrics
    {{- end }}
    {{- with pick $listeners "syslog-tcp" "syslog-udp" "flight" }}
    # The gateway does not route these. A name matches only on the pods that have the port.
    - from:
        {{- toYaml (coalesce $policy.directClients $policy.clients $everyone) | nindent 8 }}
      ports:
        {{- range $port, $listener := . }}
        - port: {{ $port }}
          protocol: {{ $listener.protocol }}
        {{- end }}
    {{- end }}
    {{- with $policy.monitoring }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: http-metrics
        {{- if $listeners.admin }}
        - port: admin
        {{- end }}
    {{- end }}
  {{- if $policy.egress.enabled }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "loki-py.releaseLabels" . | nindent 14 }}
    # DNS.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
    {{- if include "loki-py.readsOwnScale" (dict "root" . "component" "write") }}
    # The usual ports of the Kubernetes API server, which writers query at shutdown.
    - ports: [{port: 443}, {port: 6443}]
    {{- end }}
    {{- with include "loki-py.credentialEndpoints" . | fromJsonArray }}
    # Services on the node that issue credentials for a bucket.
    - to:
        {{- range . }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      ports: [{port: 80}]
    {{- end }}
    {{- with include "loki-py.egressPorts" . | fromJsonArray }}
    - ports:
        {{- range $port := . }}
        - port: {{ int $port }}
        {{- end }}
    {{- end }}
    {{- with $policy.egress.extra }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- if hasKey $listeners "otlp-grpc" }}
---
# OTLP over gRPC; only from the gateway if that is enabled.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-otlp
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" . "component" "network-policy") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "loki-py.releaseLabels" . | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [single-binary, write]}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- if .Values.gateway.enabled }}
        - podSelector:
            matchLabels:
              {{- include "loki-py.selectorLabels" (dict "root" . "component" "gateway") | nindent 14 }}
        {{- else }}
        {{- toYaml (default $everyone $policy.clients) | nindent 8 }}
        {{- end }}
      ports:
        - port: otlp-grpc
{{- end }}
{{- with $policy.webhooks }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-webhooks
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" $ "component" "network-policy") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "loki-py.releaseLabels" $ | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [single-binary, feeder]}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: {{ hasKey $listeners "admin" | ternary "admin" "http-metrics" }}
{{- end }}
{{- if .Values.gateway.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-gateway
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" . "component" "network-policy") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "loki-py.selectorLabels" (dict "root" . "component" "gateway") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml (default $everyone $policy.clients) | nindent 8 }}
      ports:
        - port: http
        {{- if hasKey $listeners "otlp-grpc" }}
        - port: otlp-grpc
        {{- end }}
{{- end }}
{{- range $component, $ports := dict "etcd" (list "client" "peer") "memcached" (list "memcached") }}
{{- if (index $.Values $component).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-{{ $component }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" $ "component" "network-policy") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "loki-py.selectorLabels" (dict "root" $ "component" $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "loki-py.releaseLabels" $ | nindent 14 }}
      ports:
        {{- range $port := $ports }}
        - port: {{ $port }}
        {{- end }}
{{- end }}
{{- end }}
{{- end -}}
