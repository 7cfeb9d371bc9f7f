{{/* A component's Service and its headless Service. Takes root, component. */}}

{{- define "loki-py.services" -}}
{{- $listeners := include "loki-py.componentListeners" . | fromJson -}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "loki-py.componentName" . }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" . | nindent 4 }}
  {{- with .root.Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .root.Values.service.type }}
  ports:
    {{- /* The admin port is only on the headless Service, which is never a load balancer. */}}
    {{- include "loki-py.servicePorts" (omit $listeners "admin") | trim | nindent 4 }}
  selector:
    {{- include "loki-py.selectorLabels" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "loki-py.componentName" . }}-headless
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" . | nindent 4 }}
    loki-py/variant: headless
spec:
  clusterIP: None
  # Keep unready pods reachable, so that /ready can report the reason.
  publishNotReadyAddresses: true
  ports:
    {{- include "loki-py.servicePorts" $listeners | trim | nindent 4 }}
  selector:
    {{- include "loki-py.selectorLabels" . | nindent 4 }}
{{- end -}}

{{/* Takes listeners. HTTP comes first, because some tools use a Service's first port. */}}
{{- define "loki-py.servicePorts" -}}
{{- range $name := prepend (keys . | sortAlpha) "http-metrics" | uniq }}
{{- with get $ $name }}
- name: {{ $name }}
  port: {{ int .port }}
  protocol: {{ .protocol }}
  targetPort: {{ $name }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Whether the pods of a component accept pushes: "true" or nothing. Takes component. */}}
{{- define "loki-py.takesPushes" -}}
{{- if or (eq .component "write") (eq .component "single-binary") -}}true{{- end -}}
{{- end -}}

{{/* Takes root, component, values. */}}
{{- define "loki-py.podDisruptionBudget" -}}
{{- if .values.podDisruptionBudget.enabled -}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "loki-py.componentName" . }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ int .values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "loki-py.selectorLabels" . | nindent 6 }}
{{- end -}}
{{- end -}}
