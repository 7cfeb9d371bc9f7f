{{- if and (eq .Values.deploymentMode "SimpleScalable") (dig "feeder" "sources" list .Values.loki.config) -}}
{{- $part := dict "root" . "component" "feeder" "target" "feeder" "values" .Values.feeder "data" "scratch" "zone" (dict) -}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "loki-py.componentName" $part }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
spec:
  replicas: {{ int .Values.feeder.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- include "loki-py.selectorLabels" $part | nindent 6 }}
  template:
    {{- include "loki-py.podTemplate" $part | nindent 4 }}
{{ include "loki-py.services" $part }}
{{ include "loki-py.podDisruptionBudget" $part }}
{{- end -}}
