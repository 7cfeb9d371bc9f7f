# All chart values with their defaults. values.schema.json rejects unknown keys.

nameOverride: ""
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Labels added to every object.
commonLabels: {}

# SingleBinary: each process runs all components. One replica has no dependencies;
# several need etcd and a bucket.
# SimpleScalable: separate write, read and backend processes; needs etcd and a bucket.
deploymentMode: SingleBinary

image:
  registry: ""
  repository: loki-py
  # Defaults to the chart's appVersion. `latest` is rejected.
  tag: ""
  # sha256:…; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of secrets, for all pods of the chart: [{name: registry}]
  pullSecrets: []

# Settings for loki-py. Its configuration keys are listed in config/loki-py.yaml.
loki:
  # true: every request must name its tenant in X-Scope-OrgID. false: tenancy is off.
  # null: the header is optional; a new store separates tenants, and others keep their mode.
  authEnabled: null
  # How many ingesters hold each stream. A push needs a majority of them, so 3 tolerates
  # the loss of one. null: 3, or 1 with fewer than three ingesters or zones.
  replicationFactor: null
  # Use "::" if pods have only IPv6 addresses; the gateway then listens on IPv6 too.
  listenAddress: 0.0.0.0
  logLevel: info
  logFormat: logfmt
  # How long in-flight requests may run after SIGTERM.
  gracefulShutdownSeconds: 30
  # Delay before SIGTERM, so that Services stop routing requests to the pod first.
  preStopSleepSeconds: 5
  # limits_config: the default limits of all tenants.
  limits: {}
  # Per-tenant limits: {team-a: {ingestion_rate_mb: 50}}. They take effect within a
  # minute or two after an upgrade, without a restart.
  overrides: {}
  # Additional loki-py configuration; it overrides what the chart generates.
  config: {}

# Who may do what; see docs/operate/security.md. With tokens or issuers, every request needs a token.
security:
  # Hashes from `loki-py token`: [{name, sha256, tenants, scopes, selectors}]
  tokens: []
  # Identity providers, with loki-py's own keys:
  #   - issuer: https://login.example.com/realms/company
  #     roles:
  #       - name: payments
  #         claims: {groups: /payments}
  #         tenants: [prod]
  #         scopes: [read]
  #         selectors: ['{team="payments"}']
  issuers: []
  # Single sign-on for the web UI.
  login:
    # The address that users open. The provider must allow <url>/session/callback.
    url: ""
    # Needed if there are several issuers.
    issuer: ""
    clientId: ""
    scopes: [profile, email]
    sessionDuration: 12h
    existingSecret: ""
    # Empty for a public client.
    clientSecretKey: client_secret
    cookieSecretKey: cookie_secret
  # Log every read.
  auditReads: false
  # lbac.enabled: honour X-Prom-Label-Policy.
  labelPolicyHeader: false

storage:
  # filesystem (one process only), s3, azure or gcs.
  type: filesystem
  s3:
    bucket: ""
    region: ""
    # host:port or URL; empty means AWS.
    endpoint: ""
    # true for most servers that are not AWS.
    forcePathStyle: false
    # Use plain HTTP if the endpoint has no scheme.
    insecure: false
    # A Secret with credentials. If empty, the pod's IAM role is used: see
    # serviceAccount.annotations.
    existingSecret: ""
    accessKeyIdKey: access_key_id
    secretAccessKeyKey: secret_access_key
  azure:
    container: ""
    # If empty, the Secret holds a connection string instead of the account's key.
    accountName: ""
    # Follows the account's name in the host name; empty means Azure's global cloud.
    endpointSuffix: ""
    # A Secret with credentials. If empty, the pod's workload identity is used: see
    # serviceAccount.annotations.
    existingSecret: ""
    accountKeyKey: account_key
    connectionStringKey: connection_string
  gcs:
    bucket: ""
    # A Secret with the JSON of credentials. If empty, the pod's workload identity is used.
    existingSecret: ""
    credentialsKey: credentials.json

ring:
  heartbeatPeriod: 5s
  # An instance without a heartbeat for this long is considered unhealthy.
  heartbeatTimeout: 60s
  # Each zone gets one StatefulSet of ingesters. A stream's replicas are then in
  # different zones, and `replicas` is the number of pods per zone.
  #   - name: zone-a
  #     nodeSelector: {topology.kubernetes.io/zone: eu-central-1a}
  zones: []

# The key-value store for the ring: either the chart's own etcd or an external one.
etcd:
  # Run an etcd in this release.
  enabled: false
  image:
    registry: quay.io
    repository: coreos/etcd
    tag: v3.6.13
    digest: ""
    pullPolicy: IfNotPresent
  # 1, 3 or 5; cannot be changed after installation.
  replicas: 3
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}
  persistence:
    # false requires replicas: 1.
    enabled: true
    size: 2Gi
    storageClass: ""
  terminationGracePeriodSeconds: 30
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  # none, soft or hard: how strictly to keep members on different nodes.
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  external:
    # host:port, without a scheme.
    endpoints: []
    username: ""
    # A Secret with the user's password, which must not contain a single quote.
    passwordSecret: ""
    passwordKey: password
    tls:
      enabled: false
      # A secret with ca.crt and, for mutual TLS, tls.crt and tls.key.
      existingSecret: ""
      mutual: false
      serverName: ""

# Caches byte ranges that queries read from the bucket: either the chart's own memcached or an
# external one.
memcached:
  enabled: false
  image:
    registry: docker.io
    repository: library/memcached
    tag: 1.6.41-alpine
    digest: ""
    pullPolicy: IfNotPresent
  replicas: 2
  # Memory for items; set the container's limit about 20 % higher.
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
  # How long a query waits for a response from memcached.
  timeout: 100ms
  external:
    # host:port; dns+host:port expands to every address that the name resolves to.
    addresses: []

# Used with deploymentMode: SingleBinary; each process runs all components.
singleBinary:
  replicas: 1
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
  # The volume for the WAL and blocks. Without it, unflushed data is lost with the pod.
  persistence:
    enabled: true
    size: 50Gi
    storageClass: ""
    # A separate volume for the WAL, on a disk with a fast fsync.
    wal:
      enabled: false
      size: 10Gi
      storageClass: ""
  # Must cover in-flight requests and, when a pod leaves the ring, its flush and the
  # wait that follows it; see docs/operate/cluster.md.
  terminationGracePeriodSeconds: 300
  # Flush everything and leave the ring on every shutdown, including restarts. Use it if
  # volumes may not come back; scaling down does not need it.
  flushOnStop: false
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  antiAffinity: soft
  nodeSelector: {}
  tolerations: []
  # If set, replaces antiAffinity.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  # Further processes in each pod, or auto, which follows the limits in resources.
  workers: 0
  extraArgs: []
  extraEnv: []
  # Standard volumes and mounts, for example for rules or certificates: see README.md.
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
  workers: 0
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Query frontends and queriers; stateless.
read:
  replicas: 2
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 6
    targetCPUUtilizationPercentage: 70
    # 0 disables scaling by memory.
    targetMemoryUtilizationPercentage: 0
    # How long the load must stay low before pods are removed.
    scaleDownStabilizationSeconds: 300
  resources:
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 4Gi}
  # The size of the emptyDir for temporary files.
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
  workers: 0
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Compacts and deletes flushed data, and evaluates rules: see docs/operate/compaction.md and
# docs/query/rules.md. With 0 replicas, none of this runs.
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
  workers: 0
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Imports log files from buckets; stateless. Deployed only if loki.config.feeder has
# sources. With SingleBinary, the feeder runs in those processes instead.
feeder:
  replicas: 1
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 2Gi}
  # The size of the emptyDir for the Parquet objects being imported.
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

# nginx as a single address for pushes, queries and the web UI. It does not expose the
# admin endpoints.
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
  # The maximum push size; loki-py's own limit is distributor.max_recv_msg_size.
  bodySizeMax: 100m
  readTimeoutSeconds: 300
  basicAuth:
    enabled: false
    # A secret whose key .htpasswd holds users and hashes.
    existingSecret: ""
    # Use the user name as the tenant, ignoring the request's X-Scope-OrgID.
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
  # Defaults to the release's full name.
  name: ""
  # For example eks.amazonaws.com/role-arn.
  annotations: {}

rbac:
  # Let a cluster's writers read the replica count of their own StatefulSet, so that
  # they flush when they are scaled down, and run the pod that carries out upgrades.
  # README.md describes scaling and upgrading without it.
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
  # Runs until the process first responds over HTTP.
  startup: {periodSeconds: 5, failureThreshold: 60, timeoutSeconds: 3}
  readiness: {periodSeconds: 5, failureThreshold: 3, timeoutSeconds: 3}
  liveness: {periodSeconds: 20, failureThreshold: 6, timeoutSeconds: 10}

serviceMonitor:
  enabled: false
  # Labels that Prometheus uses to select its ServiceMonitors.
  labels: {}
  interval: 30s
  scrapeTimeout: 10s
  # With `security`: the Secret and key that hold a token with the scope
  # `metrics`. Create the token with `loki-py token prometheus --scope metrics`.
  existingSecret: ""
  secretKey: token
  # With loki.config.server.http_tls_config: the endpoint's tlsConfig, such as `ca` and
  # `serverName`. If empty, Prometheus does not verify the certificate.
  tlsConfig: {}

networkPolicy:
  enabled: false
  # NetworkPolicy peers that may push and query. If empty, every pod in the namespace.
  clients: []
  # Peers that may use syslog and Arrow Flight, which the gateway does not route. If
  # empty, `clients`; with gateway.basicAuth they must be listed.
  directClients: []
  # Additional peers that may read /metrics.
  monitoring: []
  # Additional peers that may send events to the feeder, such as MinIO.
  webhooks: []
  egress:
    # Restrict egress from loki-py pods to the release's pods, DNS, and the ports of the
    # addresses in these values (S3, etcd, memcached, Alertmanager, Prometheus).
    enabled: false
    # Additional TCP ports.
    ports: [443]
    # Additional NetworkPolicy egress rules.
    extra: []
