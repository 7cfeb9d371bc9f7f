{{- if .Values.memcached.enabled -}}
{{- $values := .Values.memcached -}}
{{- $part := dict "root" . "component" "memcached" "values" $values -}}
{{- $name := include "loki-py.componentName" $part -}}
# A StatefulSet gives stable pod names. Keys are hashed to servers by name, so a pod
# that came back under a new name would take over keys from every server.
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
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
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
        - name: memcached
          image: {{ include "loki-py.image" (dict "image" $values.image "version" "") | quote }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          args:
            - --port=11211
            - --memory-limit={{ int $values.memoryMb }}
            - --max-item-size={{ int $values.maxItemMb }}m
            - --conn-limit={{ int $values.connectionsMax }}
          ports:
            - name: memcached
              containerPort: 11211
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          livenessProbe:
            tcpSocket: {port: memcached}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            tcpSocket: {port: memcached}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            {{- toYaml $values.resources | nindent 12 }}
      {{- include "loki-py.partPlacement" $part | nindent 6 }}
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
  ports:
    - name: memcached
      port: 11211
      targetPort: memcached
  selector:
    {{- include "loki-py.selectorLabels" $part | nindent 4 }}
{{ include "loki-py.podDisruptionBudget" $part }}
{{- end -}}
