{{/*
The pod of a component. Takes root, component, target, values, zone (a mapping,
empty without zones), data (the volume at /var/loki-py: "claim" or
"scratch").
*/}}

{{- define "loki-py.podLabels" -}}
{{ include "loki-py.labels" . }}
{{- with .zone }}
loki-py/zone: {{ .name | quote }}
{{- end }}
{{- if and (eq .root.Values.storage.type "azure") (not .root.Values.storage.azure.existingSecret) }}
azure.workload.identity/use: "true"
{{- end }}
{{- with .values.podLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "loki-py.podTemplate" -}}
metadata:
  labels:
    {{- include "loki-py.podLabels" . | nindent 4 }}
  annotations:
    # Restart pods if the configuration changes; only overrides are reloaded at runtime.
    checksum/config: {{ include "loki-py.config" .root | sha256sum }}
    {{- with .values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ include "loki-py.serviceAccountName" .root }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .root.Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .values.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ int .values.terminationGracePeriodSeconds }}
  securityContext:
    {{- include "loki-py.podSecurityContext" . | nindent 4 }}
  containers:
    - name: loki-py
      {{- include "loki-py.container" . | nindent 6 }}
  volumes:
    {{- include "loki-py.volumes" . | nindent 4 }}
  {{- include "loki-py.placement" . | nindent 2 }}
{{- end -}}

{{/* Not every container runtime lets a user other than root bind a port below 1024. */}}
{{- define "loki-py.podSecurityContext" -}}
{{- $context := deepCopy .root.Values.podSecurityContext -}}
{{- $sysctl := "net.ipv4.ip_unprivileged_port_start" -}}
{{- range include "loki-py.componentListeners" . | fromJson -}}
{{- if and (lt (int .port) 1024) (not (contains $sysctl (toJson $context))) -}}
{{- $_ := set $context "sysctls" (append (default list $context.sysctls) (dict "name" $sysctl "value" "0")) -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "loki-py.container" -}}
{{- $scheme := include "loki-py.scheme" .root | upper -}}
image: {{ include "loki-py.image" (dict "image" .root.Values.image "version" .root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
args:
  {{- include "loki-py.args" . | nindent 2 }}
env:
  {{- include "loki-py.env" . | nindent 2 }}
ports:
  {{- range include "loki-py.componentListeners" . | fromJson | include "loki-py.servicePorts" | fromYamlArray }}
  - name: {{ .name }}
    containerPort: {{ int .port }}
    protocol: {{ .protocol }}
  {{- end }}
securityContext:
  {{- toYaml .root.Values.containerSecurityContext | nindent 2 }}
# /openapi.json responds in every state and needs no token. A process that waits for
# etcd, the bucket or WAL replay is not ready, but restarting it would not help.
startupProbe:
  httpGet: {path: /openapi.json, port: http-metrics, scheme: {{ $scheme }}}
  {{- toYaml .root.Values.probes.startup | nindent 2 }}
livenessProbe:
  httpGet: {path: /openapi.json, port: http-metrics, scheme: {{ $scheme }}}
  {{- toYaml .root.Values.probes.liveness | nindent 2 }}
readinessProbe:
  httpGet: {path: /ready, port: http-metrics, scheme: {{ $scheme }}}
  {{- toYaml .root.Values.probes.readiness | nindent 2 }}
lifecycle:
  preStop:
    exec: {command: [sleep, {{ int .root.Values.loki.preStopSleepSeconds | quote }}]}
resources:
  {{- toYaml .values.resources | nindent 2 }}
volumeMounts:
  - {name: config, mountPath: /etc/loki-py/config, readOnly: true}
  # Mount the whole directory: a subPath mount would not receive updates.
  - {name: runtime, mountPath: /etc/loki-py/runtime, readOnly: true}
  - {name: data, mountPath: /var/loki-py}
  - {name: tmp, mountPath: /tmp}
  {{- if include "loki-py.hasWalClaim" . }}
  - {name: wal, mountPath: /var/loki-py-wal}
  {{- end }}
  {{- if .root.Values.etcd.external.tls.enabled }}
  - {name: etcd-tls, mountPath: /etc/loki-py/etcd-tls, readOnly: true}
  {{- end }}
  {{- if include "loki-py.readsOwnScale" . }}
  - {name: kubernetes-api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  {{- end }}
  {{- if include "loki-py.hasGcsSecret" .root }}
  - {name: gcs, mountPath: /etc/loki-py-gcs, readOnly: true}
  {{- end }}
  {{- with .values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "loki-py.args" -}}
- serve
- --config=/etc/loki-py/config/loki-py.yaml
- --config.expand-env
- --target={{ .target }}
{{- if include "loki-py.hasWalClaim" . }}
- --set=ingester.wal.dir=/var/loki-py-wal/wal
{{- end }}
{{- if eq .data "claim" }}
{{- if or .values.flushOnStop (not .values.persistence.enabled) }}
- --set=ingester.flush_on_shutdown=true
{{- end }}
{{- end }}
{{- if include "loki-py.readsOwnScale" . }}
- --set=ingester.stateful_set.name={{ include "loki-py.statefulSetName" . }}
{{- end }}
{{- with .values.workers }}
- --set=server.workers={{ . }}
{{- end }}
{{- with .values.extraArgs }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "loki-py.env" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- if eq .component "feeder" }}
# Download Parquet objects to the volume that scratchSize limits.
- name: TMPDIR
  value: /var/loki-py
{{- end }}
{{- if .root.Values.ring.zones }}
# The configuration requires a zone; components without streams get a placeholder.
- name: ZONE
  value: {{ default "unzoned" .zone.name | quote }}
{{- end }}
{{- with .root.Values.storage.s3 }}
{{- if and .existingSecret (eq $.root.Values.storage.type "s3") }}
- name: AWS_ACCESS_KEY_ID
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ .accessKeyIdKey }}}}
- name: AWS_SECRET_ACCESS_KEY
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ .secretAccessKeyKey }}}}
{{- end }}
{{- end }}
{{- if and (eq .root.Values.storage.type "azure") .root.Values.storage.azure.existingSecret }}
{{- with .root.Values.storage.azure }}
{{- if .accountName }}
- name: AZURE_STORAGE_KEY
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ default "account_key" .accountKeyKey }}}}
{{- else }}
- name: AZURE_STORAGE_CONNECTION_STRING
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ default "connection_string" .connectionStringKey }}}}
{{- end }}
{{- end }}
{{- end }}
{{- if include "loki-py.hasGcsSecret" .root }}
- name: GOOGLE_APPLICATION_CREDENTIALS
  value: /etc/loki-py-gcs/{{ default "credentials.json" .root.Values.storage.gcs.credentialsKey }}
{{- end }}
{{- with .root.Values.etcd.external }}
{{- if .username }}
- name: ETCD_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ .passwordSecret }}, key: {{ .passwordKey }}}}
{{- end }}
{{- end }}
{{- with (.root.Values.security).login }}
{{- if .url }}
- name: LOGIN_COOKIE_SECRET
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ .cookieSecretKey }}}}
{{- if .clientSecretKey }}
- name: LOGIN_CLIENT_SECRET
  valueFrom: {secretKeyRef: {name: {{ .existingSecret }}, key: {{ .clientSecretKey }}}}
{{- end }}
{{- end }}
{{- end }}
{{- with .values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Whether a Secret holds the credentials for GCS: "true" or nothing. */}}
{{- define "loki-py.hasGcsSecret" -}}
{{- if and (eq .Values.storage.type "gcs") .Values.storage.gcs.existingSecret -}}true{{- end -}}
{{- end -}}

{{/* Whether the WAL has its own volume claim: "true" or nothing. */}}
{{- define "loki-py.hasWalClaim" -}}
{{- if eq .data "claim" -}}
{{- if and .values.persistence.enabled .values.persistence.wal.enabled -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Whether pods query Kubernetes at shutdown to detect a scale-down: "true" or nothing.
Takes root, component.
*/}}
{{- define "loki-py.readsOwnScale" -}}
{{- if and (include "loki-py.createsRoles" .root) (include "loki-py.takesPushes" .) (include "loki-py.hasEtcd" .root) -}}true{{- end -}}
{{- end -}}

{{/* "true" or nothing. `rbac` may be missing after `helm upgrade --reuse-values`. */}}
{{- define "loki-py.createsRoles" -}}
{{- if dig "create" true (default dict .Values.rbac) -}}true{{- end -}}
{{- end -}}

{{/* The volume with a pod's credentials for the Kubernetes API. */}}
{{- define "loki-py.apiVolume" -}}
- name: kubernetes-api
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end -}}

{{- define "loki-py.volumes" -}}
- name: config
  configMap: {name: {{ include "loki-py.fullname" .root }}-config}
- name: runtime
  configMap: {name: {{ include "loki-py.fullname" .root }}-runtime}
- name: tmp
  emptyDir: {sizeLimit: 1Gi}
{{- if eq .data "scratch" }}
- name: data
  emptyDir: {sizeLimit: {{ .values.scratchSize }}}
{{- else if not .values.persistence.enabled }}
- name: data
  emptyDir: {sizeLimit: {{ .values.persistence.size }}}
{{- end }}
{{- with .root.Values.etcd.external.tls }}
{{- if .enabled }}
- name: etcd-tls
  secret: {secretName: {{ .existingSecret }}, defaultMode: 0440}
{{- end }}
{{- end }}
{{- if include "loki-py.readsOwnScale" . }}
{{ include "loki-py.apiVolume" . }}
{{- end }}
{{- if include "loki-py.hasGcsSecret" .root }}
- name: gcs
  secret: {secretName: {{ .root.Values.storage.gcs.existingSecret }}}
{{- end }}
{{- with .values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "loki-py.placement" -}}
affinity:
  {{- if .values.affinity }}
  {{- toYaml .values.affinity | nindent 2 }}
  {{- else }}
  {{- include "loki-py.antiAffinity" . | nindent 2 }}
  {{- end }}
topologySpreadConstraints:
  {{- if .values.topologySpreadConstraints }}
  {{- toYaml .values.topologySpreadConstraints | nindent 2 }}
  {{- else }}
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "loki-py.selectorLabels" . | nindent 8 }}
  {{- end }}
{{- $nodes := .values.nodeSelector }}
{{- with .zone }}
{{- $nodes = mergeOverwrite (dict) $nodes .nodeSelector }}
{{- end }}
{{- with $nodes }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
