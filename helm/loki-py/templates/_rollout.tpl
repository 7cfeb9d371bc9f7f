{{/*
Kubernetes' rolling update of a Parallel StatefulSet ignores unready pods of a lower
ordinal, other zones and the disruption budget. So StatefulSets whose pods form a quorum
use OnDelete, and rollout.yaml replaces their pods.
*/}}

{{/* The component and the values of the ingesters, and how many there are, as JSON. */}}
{{- define "loki-py.writers" -}}
{{- $isScalable := eq .Values.deploymentMode "SimpleScalable" -}}
{{- $replicas := ($isScalable | ternary .Values.write .Values.singleBinary).replicas | int -}}
{{- toJson (dict "component" ($isScalable | ternary "write" "single-binary") "replicas" $replicas "count" (mul $replicas (max 1 (len .Values.ring.zones)))) -}}
{{- end -}}

{{/* By component, the StatefulSets of each quorum with their replicas, as JSON. */}}
{{- define "loki-py.quorums" -}}
{{- $quorums := dict -}}
{{- $writers := include "loki-py.writers" . | fromJson -}}
{{- if gt (int $writers.count) 1 -}}
{{- $sets := dict -}}
{{- range $zone := default (list (dict)) .Values.ring.zones -}}
{{- $_ := set $sets (include "loki-py.statefulSetName" (dict "root" $ "component" $writers.component "zone" $zone)) $writers.replicas -}}
{{- end -}}
{{- $_ := set $quorums $writers.component $sets -}}
{{- end -}}
{{- if and .Values.etcd.enabled (gt (int .Values.etcd.replicas) 1) -}}
{{- $_ := set $quorums "etcd" (dict (include "loki-py.componentName" (dict "root" . "component" "etcd")) .Values.etcd.replicas) -}}
{{- end -}}
{{- toJson $quorums -}}
{{- end -}}

{{/* Takes root, component. */}}
{{- define "loki-py.updateStrategy" -}}
{{- $hasQuorum := hasKey (include "loki-py.quorums" .root | fromJson) .component -}}
updateStrategy: {type: {{ $hasQuorum | ternary "OnDelete" "RollingUpdate" }}}
{{- end -}}

{{/* loki.replicationFactor; by default 3 where the ingesters and the zones allow it. */}}
{{- define "loki-py.replicationFactor" -}}
{{- $count := (include "loki-py.writers" . | fromJson).count | int -}}
{{- $places := default $count (len .Values.ring.zones) -}}
{{- default (ge (int $places) 3 | ternary 3 1) .Values.loki.replicationFactor | int -}}
{{- end -}}
