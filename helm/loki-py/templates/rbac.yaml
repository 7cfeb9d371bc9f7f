{{- $isScalable := eq .Values.deploymentMode "SimpleScalable" -}}
{{- $part := dict "root" . "component" ($isScalable | ternary "write" "single-binary") -}}
{{- if include "loki-py.readsOwnScale" $part -}}
{{- $name := printf "%s-scale" (include "loki-py.fullname" .) -}}
# At shutdown a writer reads the replica count of its StatefulSet, to distinguish a
# restart from a scale-down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    verbs: [get]
    resourceNames:
      {{- range $zone := default (list (dict)) .Values.ring.zones }}
      - {{ include "loki-py.statefulSetName" (dict "root" $ "component" $part.component "zone" $zone) }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - kind: ServiceAccount
    name: {{ include "loki-py.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end -}}
