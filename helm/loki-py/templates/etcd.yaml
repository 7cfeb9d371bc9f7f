{{- if .Values.etcd.enabled -}}
{{- $values := .Values.etcd -}}
{{- $part := dict "root" . "component" "etcd" "values" $values -}}
{{- $name := include "loki-py.componentName" $part -}}
{{- $domain := include "loki-py.domainName" (dict "root" . "name" (printf "%s-headless" $name)) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
spec:
  replicas: {{ int $values.replicas }}
  serviceName: {{ $name }}-headless
  # Members wait for each other: none is ready before a majority runs.
  podManagementPolicy: Parallel
  {{- include "loki-py.updateStrategy" $part | nindent 2 }}
  selector:
    matchLabels:
      {{- include "loki-py.selectorLabels" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "loki-py.labels" $part | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: etcd
          image: {{ include "loki-py.image" (dict "image" $values.image "version" "") | quote }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          command: [etcd]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD_NAME).{{ $domain }}:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD_NAME).{{ $domain }}:2380
            - --initial-cluster={{ range $i := until (int $values.replicas) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}=http://{{ $name }}-{{ $i }}.{{ $domain }}:2380{{ end }}
            - --initial-cluster-token={{ $name }}
            - --initial-cluster-state=new
            # Every heartbeat is a revision; without compaction they fill the disk.
            - --auto-compaction-mode=periodic
            - --auto-compaction-retention=10m
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          # Restarting a member that is full or has no quorum would not help. /health fails
          # on alarms, and the client port is silent until a starting member has a quorum.
          startupProbe:
            httpGet: {path: /version, port: peer}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /version, port: peer}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health, port: client}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/etcd}
      {{- if not $values.persistence.enabled }}
      volumes:
        - name: data
          emptyDir: {sizeLimit: {{ $values.persistence.size }}}
      {{- end }}
      {{- include "loki-py.partPlacement" $part | nindent 6 }}
  {{- if $values.persistence.enabled }}
  volumeClaimTemplates:
    {{- include "loki-py.claim" (dict "name" "data" "claim" $values.persistence) | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
    loki-py/variant: headless
spec:
  clusterIP: None
  # Members must resolve each other before any of them is ready.
  publishNotReadyAddresses: true
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
  selector:
    {{- include "loki-py.selectorLabels" $part | nindent 4 }}
{{ include "loki-py.podDisruptionBudget" $part }}
{{- end -}}
