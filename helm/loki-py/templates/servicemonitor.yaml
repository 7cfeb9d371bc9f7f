{{- if .Values.serviceMonitor.enabled -}}
{{- $hasAdmin := include "loki-py.port" (dict "root" . "name" "admin") | empty | not -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "loki-py.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" (dict "root" . "component" "monitoring") | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  selector:
    matchLabels:
      {{- include "loki-py.releaseLabels" . | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [single-binary, write, read, backend, feeder]}
      # Two Services select each pod; only the headless one has the admin port.
      - {key: loki-py/variant, operator: {{ ternary "In" "NotIn" $hasAdmin }}, values: [headless]}
  endpoints:
    - port: {{ ternary "admin" "http-metrics" $hasAdmin }}
      path: /metrics
      {{- if eq (include "loki-py.scheme" .) "https" }}
      scheme: https
      tlsConfig:
        {{- toYaml (default (dict "insecureSkipVerify" true) .Values.serviceMonitor.tlsConfig) | nindent 8 }}
      {{- end }}
      interval: {{ .Values.serviceMonitor.interval }}
      scrapeTimeout: {{ .Values.serviceMonitor.scrapeTimeout }}
      {{- with .Values.serviceMonitor.existingSecret }}
      authorization:
        credentials: {name: {{ . }}, key: {{ $.Values.serviceMonitor.secretKey }}}
      {{- end }}
{{- end -}}
