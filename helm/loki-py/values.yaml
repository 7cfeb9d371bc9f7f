# Every value of the chart with its default. values.schema.json refuses the rest.

nameOverride: ""
fullnameOverride: ""
# The domain of the cluster's services.
clusterDomain: cluster.local
# Labels of every object.
commonLabels: {}

# SingleBinary: every component in each process; one process needs nothing else,
# several need etcd and S3.
# SimpleScalable: processes that write, that read, and the backend's; needs both.
deploymentMode: SingleBinary

image:
  registry: ""
  repository: loki-py
  # The chart's appVersion where it is empty. `latest` is refused.
  tag: ""
  # sha256:…; wins over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of secrets: [{name: registry}]
  pullSecrets: []

# What the program is told. Its own keys are in config/loki-py.yaml.
loki:
  # With tenancy on, every request names its tenant in X-Scope-OrgID.
  authEnabled: false
  # Ingesters that hold each stream. A push is acknowledged by a majority of
  # them, so 3 bears the loss of one. Used where etcd is.
  replicationFactor: 1
  # "::" where pods have IPv6 addresses only.
  listenAddress: 0.0.0.0
  logLevel: info
  logFormat: logfmt
  # How long requests may still run after SIGTERM.
  gracefulShutdownSeconds: 30
  # Before SIGTERM: until then services stop sending requests here.
  preStopSleepSeconds: 5
  # limits_config: what every tenant may do.
  limits: {}
  # Limits of single tenants: {team-a: {ingestion_rate_mb: 50}}. In force within
  # a minute or two after an upgrade, without a restart.
  overrides: {}
  # Any further keys of the program; they win over what the chart writes.
  config: {}

storage:
  # filesystem (one process only) or s3.
  type: filesystem
  s3:
    bucket: ""
    region: ""
    # host:port or URL; AWS where it is empty.
    endpoint: ""
    # true for most servers that are not AWS.
    forcePathStyle: false
    # HTTP where the endpoint is no URL.
    insecure: false
    # A secret with credentials. Where it is empty, the pod's role is used:
    # serviceAccount.annotations.
    existingSecret: ""
    accessKeyIdKey: access_key_id
    secretAccessKeyKey: secret_access_key

ring:
  heartbeatPeriod: 5s
  # Without a heartbeat for so long an instance is passed over.
  heartbeatTimeout: 60s
  # One StatefulSet of ingesters in each; replicas of a stream are then in
  # different zones, and `replicas` counts those of one zone.
  #   - name: zone-a
  #     nodeSelector: {topology.kubernetes.io/zone: eu-central-1a}
  zones: []

# Where instances find each other. Either the chart's own etcd or an external one.
etcd:
  # Run an etcd in this release.
  enabled: false
  image:
    registry: quay.io
    repository: coreos/etcd
    tag: v3.6.13
    digest: ""
    pullPolicy: IfNotPresent
  # 1, 3 or 5; decided when the release is installed.
  replicas: 3
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}
  persistence:
    enabled: true
    size: 2Gi
    storageClass: ""
  terminationGracePeriodSeconds: 30
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  # none, soft or hard: members on different nodes.
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  external:
    # host:port, without a scheme.
    endpoints: []
    username: ""
    # A secret with the user's password. It may hold no single quote.
    passwordSecret: ""
    passwordKey: password
    tls:
      enabled: false
      # A secret with ca.crt and, for mutual TLS, tls.crt and tls.key.
      existingSecret: ""
      mutual: false
      serverName: ""

# Parts of objects in S3 that queries have read. Either the chart's or external.
memcached:
  enabled: false
  image:
    registry: docker.io
    repository: library/memcached
    tag: 1.6.41-alpine
    digest: ""
    pullPolicy: IfNotPresent
  replicas: 2
  # Memory for items; the container's limit must be some 20 % above it.
  memoryMb: 1024
  maxItemMb: 1
  connectionsMax: 4096
  resources:
    requests: {cpu: 100m, memory: 1280Mi}
    limits: {memory: 1280Mi}
  terminationGracePeriodSeconds: 30
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  # How long a query waits for an answer.
  timeout: 100ms
  external:
    # host:port; dns+host:port is every address of a name.
    addresses: []

# Every component in each process; deploymentMode: SingleBinary.
singleBinary:
  replicas: 1
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
  # WAL and blocks. Without it, what is not flushed is lost with the pod.
  persistence:
    enabled: true
    size: 50Gi
    storageClass: ""
    # A volume of its own for the WAL, on a disk with a fast fsync.
    wal:
      enabled: false
      size: 10Gi
      storageClass: ""
  # Time for requests under way and, when a pod leaves for good, for its flush and 40 s.
  terminationGracePeriodSeconds: 300
  # Flush everything and leave the ring at every stop, also for a restart. This is for
  # volumes that may not come back; scaling down does not need it.
  flushOnStop: false
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  # In the place of antiAffinity.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  # As in a pod and its container, for rules or certificates: see README.md.
  extraVolumes: []
  extraVolumeMounts: []

# Distributors and ingesters.
write:
  replicas: 3
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
  persistence:
    enabled: true
    size: 50Gi
    storageClass: ""
    wal:
      enabled: false
      size: 10Gi
      storageClass: ""
  terminationGracePeriodSeconds: 300
  flushOnStop: false
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Query frontends and queriers; they keep nothing.
read:
  replicas: 2
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 6
    targetCPUUtilizationPercentage: 70
    # 0 is off.
    targetMemoryUtilizationPercentage: 0
    # Seconds of less load before pods are taken away.
    scaleDownStabilizationSeconds: 300
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 4Gi}
  # Room for files that live as long as the pod.
  scratchSize: 5Gi
  terminationGracePeriodSeconds: 60
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Merges and deletes flushed data, and evaluates rules: see docs/compaction.md and
# docs/rules.md. With 0 replicas nobody does.
backend:
  replicas: 1
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}
  persistence:
    enabled: true
    size: 20Gi
    storageClass: ""
    wal:
      enabled: false
      size: 10Gi
      storageClass: ""
  terminationGracePeriodSeconds: 120
  flushOnStop: false
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Imports log files from buckets; there if loki.config.feeder has sources. They keep
# nothing. With SingleBinary, those processes do this work.
feeder:
  replicas: 1
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 2Gi}
  # Room for the Parquet objects that are being read.
  scratchSize: 5Gi
  terminationGracePeriodSeconds: 60
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# One address for pushes, queries and the web UI: nginx. Administration is not behind it.
gateway:
  enabled: false
  image:
    registry: docker.io
    repository: nginxinc/nginx-unprivileged
    tag: 1.30.4-alpine
    digest: ""
    pullPolicy: IfNotPresent
  replicas: 2
  service: {type: ClusterIP, port: 80, annotations: {}}
  # The largest push; distributor.max_recv_msg_size is the program's own bound.
  bodySizeMax: 100m
  readTimeoutSeconds: 300
  basicAuth:
    enabled: false
    # A secret whose key .htpasswd holds users and hashes.
    existingSecret: ""
    # The user's name is the tenant, whatever the request says.
    tenantIsUser: false
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 128Mi}
  terminationGracePeriodSeconds: 30
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  extraVolumes: []
  extraVolumeMounts: []

service:
  type: ClusterIP
  annotations: {}

serviceAccount:
  create: true
  # The release's name where it is empty.
  name: ""
  # For example eks.amazonaws.com/role-arn.
  annotations: {}

rbac:
  # Let the writers of a cluster read the replicas of their own StatefulSets, so that
  # they flush when they are scaled away. README.md says what to do without it.
  create: true

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

probes:
  # Until the process answers at all.
  startup: {periodSeconds: 5, failureThreshold: 60, timeoutSeconds: 3}
  readiness: {periodSeconds: 5, failureThreshold: 3, timeoutSeconds: 3}
  liveness: {periodSeconds: 20, failureThreshold: 6, timeoutSeconds: 10}

serviceMonitor:
  enabled: false
  # Labels by which a Prometheus chooses its monitors.
  labels: {}
  interval: 30s
  scrapeTimeout: 10s
  # With loki.config.security: the secret with a token of the scope `metrics`, made by
  # `loki-py token prometheus --scope metrics`, and its key there.
  existingSecret: ""
  secretKey: token

networkPolicy:
  enabled: false
  # Who may push and query: peers of a NetworkPolicy. Every pod of the namespace
  # where the list is empty.
  clients: []
  # Who may read /metrics beside them.
  monitoring: []
  # Who may send events to the feeder beside them, such as MinIO.
  webhooks: []
  egress:
    # Restrict what the program's pods connect to: each other, DNS, and the ports of
    # the addresses in these values (S3, etcd, memcached, Alertmanager, Prometheus).
    enabled: false
    # Further TCP ports.
    ports: [443]
    # Further egress rules of a NetworkPolicy.
    extra: []
