{{/*
The StatefulSet of a stateful component. Takes the same arguments as
"loki-py.podTemplate".
*/}}

{{- define "loki-py.statefulSet" -}}
{{- $name := include "loki-py.componentName" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "loki-py.statefulSetName" . }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "loki-py.labels" . | nindent 4 }}
spec:
  replicas: {{ int .values.replicas }}
  serviceName: {{ $name }}-headless
  # Start all pods at once after an outage.
  podManagementPolicy: Parallel
  {{- include "loki-py.updateStrategy" . | nindent 2 }}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "loki-py.selectorLabels" . | nindent 6 }}
      {{- with .zone }}
      loki-py/zone: {{ .name | quote }}
      {{- end }}
  template:
    {{- include "loki-py.podTemplate" . | nindent 4 }}
  {{- if .values.persistence.enabled }}
  # A claim may hold acknowledged lines that are not in the bucket yet.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    {{- include "loki-py.claim" (dict "name" "data" "claim" .values.persistence) | nindent 4 }}
    {{- if .values.persistence.wal.enabled }}
    {{- include "loki-py.claim" (dict "name" "wal" "claim" .values.persistence.wal) | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end -}}

{{/*
A StatefulSet gets no pods if its name is longer than 52 characters: Kubernetes adds
11 to it for a label. Only such names are shortened, because claim names derive from
the name. The hash keeps shortened names unique. Takes root, component, zone.
*/}}
{{- define "loki-py.statefulSetName" -}}
{{- $name := include "loki-py.componentName" . -}}
{{- $suffix := "" -}}
{{- with .zone -}}
{{- $suffix = printf "-%s" .name -}}
{{- end -}}
{{- if gt (len (print $name $suffix)) 52 -}}
{{- $suffix = printf "-%s%s" (sha256sum $name | trunc 6) $suffix -}}
{{- $name = trunc (sub 52 (len $suffix) | int) $name | trimSuffix "-" -}}
{{- end -}}
{{- print $name $suffix -}}
{{- end -}}

{{/* A claim template. Takes name, claim. */}}
{{- define "loki-py.claim" -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: {{ .name }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .claim.storageClass }}
    storageClassName: {{ . }}
    {{- end }}
    resources:
      requests:
        storage: {{ .claim.size }}
{{- end -}}

{{/* The StatefulSets of a component, one per zone. Takes the arguments of "loki-py.statefulSet" except zone. */}}
{{- define "loki-py.statefulSets" -}}
{{- $part := . -}}
{{- range $zone := default (list (dict)) .root.Values.ring.zones }}
---
{{ include "loki-py.statefulSet" (dict "root" $part.root "component" $part.component "target" $part.target "values" $part.values "data" $part.data "zone" $zone) }}
{{- end }}
{{- end -}}
