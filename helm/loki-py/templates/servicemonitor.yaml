{{- if .Values.serviceMonitor.enabled -}}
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
      # Skip the headless Services, which select the same pods.
      - {key: loki-py/variant, operator: NotIn, values: [headless]}
  endpoints:
    - port: http-metrics
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      scrapeTimeout: {{ .Values.serviceMonitor.scrapeTimeout }}
      {{- with .Values.serviceMonitor.existingSecret }}
      authorization:
        credentials: {name: {{ . }}, key: {{ $.Values.serviceMonitor.secretKey }}}
      {{- end }}
{{- end -}}
