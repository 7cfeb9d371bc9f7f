{{- if .Values.gateway.enabled -}}
{{- $values := .Values.gateway -}}
{{- $part := dict "root" . "component" "gateway" "values" $values -}}
{{- $name := include "loki-py.componentName" $part -}}
{{- $hasOtlp := include "loki-py.port" (dict "root" . "name" "otlp-grpc") -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
data:
  nginx.conf: |
    {{- include "loki-py.gatewayConfig" . | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
spec:
  replicas: {{ int $values.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- include "loki-py.selectorLabels" $part | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "loki-py.labels" $part | nindent 8 }}
      annotations:
        checksum/config: {{ include "loki-py.gatewayConfig" . | sha256sum }}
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
        - name: nginx
          image: {{ include "loki-py.image" (dict "image" $values.image "version" "") | quote }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          command: [nginx, -c, /etc/loki-py/gateway/nginx.conf, -g, daemon off;]
          ports:
            - name: http
              containerPort: 8080
            {{- if $hasOtlp }}
            - name: otlp-grpc
              containerPort: 4317
            {{- end }}
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          livenessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          lifecycle:
            preStop:
              exec: {command: [sh, -c, "sleep {{ int .Values.loki.preStopSleepSeconds }}; nginx -c /etc/loki-py/gateway/nginx.conf -s quit"]}
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/loki-py/gateway, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $values.basicAuth.enabled }}
            - {name: users, mountPath: /etc/loki-py/gateway-users, readOnly: true}
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: tmp
          emptyDir: {sizeLimit: 1Gi}
        {{- if $values.basicAuth.enabled }}
        - name: users
          secret: {secretName: {{ $values.basicAuth.existingSecret }}, defaultMode: 0440}
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- include "loki-py.partPlacement" $part | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "loki-py.labels" $part | nindent 4 }}
  {{- with $values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $values.service.type }}
  ports:
    - name: http
      port: {{ int $values.service.port }}
      targetPort: http
    {{- if $hasOtlp }}
    - name: otlp-grpc
      port: 4317
      targetPort: otlp-grpc
    {{- end }}
  selector:
    {{- include "loki-py.selectorLabels" $part | nindent 4 }}
{{ include "loki-py.podDisruptionBudget" $part }}
{{- end -}}
