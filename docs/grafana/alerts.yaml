# For Prometheus, below rule_files.
groups:
  - name: loki_py
    rules:
      - alert: LokiPyDown
        expr: absent(loki_build_info{pythonversion!=""}) == 1  # Loki's has goversion
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No loki_py is scraped.

      - alert: LokiPyRequestErrors
        expr: |
          100 * sum by (instance, route) (
            rate(loki_request_duration_seconds_count{status_code=~"5.."}[5m])
          ) / sum by (instance, route) (
            rate(loki_request_duration_seconds_count[5m])
          ) > 10
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} {{ $labels.route }}: {{ printf "%.1f" $value }} % of
            requests fail.

      - alert: LokiPyRequestPanics
        expr: sum by (instance) (increase(loki_panic_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }}: {{ $value }} requests failed unexpectedly;
            its log has the tracebacks.

      # A task has no series before its first failure.
      - alert: LokiPyTaskFailed
        expr: |
          increase(loki_py_task_failures_total[10m]) > 0
            or (loki_py_task_failures_total unless loki_py_task_failures_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }}: the background task {{ $labels.task }} failed;
            its log has the traceback.

      - alert: LokiPyRequestLatency
        expr: |
          histogram_quantile(0.99, sum by (instance, route, le) (
            rate(loki_request_duration_seconds_bucket{ws="false"}[5m])
          )) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} {{ $labels.route }}: one request in a hundred takes
            more than {{ printf "%.1f" $value }} s.

      - alert: LokiPyEntriesDiscarded
        expr: sum by (tenant, reason) (rate(loki_discarded_samples_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Entries of {{ $labels.tenant }} are discarded: {{ $labels.reason }}.

      - alert: LokiPyWalDamaged
        expr: increase(loki_ingester_wal_corruptions_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} found damage in its write-ahead log
            ({{ $labels.type }}).

      - alert: LokiPyRulesFail
        expr: |
          sum by (user, rule_group) (
            increase(loki_prometheus_rule_evaluation_failures_total[15m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Rules of {{ $labels.rule_group }} of {{ $labels.user }} fail;
            /prometheus/api/v1/rules says why.

      - alert: LokiPyRulesLate
        expr: |
          sum by (user, rule_group) (
            increase(loki_prometheus_rule_group_iterations_missed_total[15m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Evaluations of {{ $labels.rule_group }} of {{ $labels.user }} are skipped,
            because earlier ones take longer than its interval.

      - alert: LokiPyAlertsNotSent
        expr: |
          sum by (instance, alertmanager) (
            increase(loki_prometheus_notifications_errors_total[5m])
          ) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot send alerts to {{ $labels.alertmanager }}.

      - alert: LokiPySamplesRefused
        expr: |
          sum by (tenant, remote_name) (increase(
            loki_ruler_wal_prometheus_remote_storage_samples_failed_total[15m]
          )) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.remote_name }} refuses recorded series of {{ $labels.tenant }}.

  # One alert for each kind of problem that `loki-py status` reports, with its remedy.
  - name: loki_py_problems
    rules:
      - alert: LokiPyEntriesPossiblyLost
        expr: max by (job) (loki_py_problems{kind="possible_loss"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Lost disks may have had the only copies of entries.

      - alert: LokiPyEtcdUnreachable
        expr: loki_py_problems{kind="etcd_unreachable"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "etcd cannot be reached on {{ $labels.instance }}."

      - alert: LokiPyEtcdUnwritable
        expr: loki_py_problems{kind="etcd_unwritable"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "etcd cannot be written on {{ $labels.instance }}."

      - alert: LokiPyEtcdServerDown
        expr: max by (job) (loki_py_problems{kind="etcd_server_down"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A server of etcd cannot be reached.

      - alert: LokiPyMisconfigured
        expr: max by (job) (loki_py_problems{kind="misconfiguration"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: A member has a wrong store, name, address or setting.

      - alert: LokiPyIngestersMissing
        expr: max by (job) (loki_py_problems{kind="ingesters_missing"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: Ingesters with data are down.

      - alert: LokiPyRepairStalled
        expr: max by (job) (loki_py_problems{kind="repair"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A repair does not end.

      - alert: LokiPyMembersUnhealthy
        expr: max by (job) (loki_py_problems{kind="member_silent"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Members send no heartbeats.

      - alert: LokiPyMemberNotReady
        expr: loki_py_problems{kind="member_not_ready"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Not ready on {{ $labels.instance }}."

      - alert: LokiPyTooFewIngesters
        expr: max by (job) (loki_py_problems{kind="too_few_ingesters"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Too few ingesters.

      - alert: LokiPyBucketFails
        expr: loki_py_problems{kind="bucket_fails"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The object store cannot be read on {{ $labels.instance }}."

      - alert: LokiPyFlushFails
        expr: loki_py_problems{kind="flush_fails"} > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Flushes fail on {{ $labels.instance }}."

      - alert: LokiPyFlushLost
        expr: loki_py_problems{kind="flush_lost"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The object store has lost a flush of {{ $labels.instance }}."

      - alert: LokiPyFlushOverdue
        expr: loki_py_problems{kind="flush_overdue"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Flushes are overdue on {{ $labels.instance }}."

      - alert: LokiPyDiskFails
        expr: loki_py_problems{kind="disk_fails"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The disk takes no more lines on {{ $labels.instance }}."

      - alert: LokiPyDiskNearlyFull
        expr: loki_py_problems{kind="disk_nearly_full"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A disk is nearly full on {{ $labels.instance }}."

      - alert: LokiPyLocalDataMissing
        expr: loki_py_problems{kind="local_data_missing"} > 0
        labels: {severity: critical}
        annotations:
          summary: "Local entries cannot be read on {{ $labels.instance }}."

      - alert: LokiPyObjectsVanished
        expr: max by (job) (loki_py_problems{kind="objects_vanished"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Packs or delete requests have vanished from the object store.

      - alert: LokiPyCacheFails
        expr: loki_py_problems{kind="cache_fails"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cache cannot be reached on {{ $labels.instance }}."

      - alert: LokiPyNoCompactor
        expr: max by (job) (loki_py_problems{kind="no_compactor"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No compactor runs.

      - alert: LokiPyCompactorFailing
        expr: loki_py_problems{kind="compaction_fails"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The last compaction failed on {{ $labels.instance }}."

      - alert: LokiPyCompactorStalled
        expr: loki_py_problems{kind="compaction_stalled"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Compaction is stalled on {{ $labels.instance }}."

      - alert: LokiPyDeletionHeld
        expr: loki_py_problems{kind="deletion_held"} > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Deletion is suspended on {{ $labels.instance }}."

      - alert: LokiPyExpiryWaits
        expr: max by (job) (loki_py_problems{kind="expiry_waits"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Expired lines are kept.

      - alert: LokiPyRetentionShortened
        expr: max by (job) (loki_py_problems{kind="retention_shortened"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Retention was shortened.

      - alert: LokiPyObjectsSetAside
        expr: loki_py_problems{kind="objects_set_aside"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Objects cannot be read on {{ $labels.instance }}."

      - alert: LokiPyOverridesNotReloaded
        expr: loki_py_problems{kind="overrides_not_reloaded"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The overrides cannot be read on {{ $labels.instance }}."

      - alert: LokiPyCertificatesNotReloaded
        expr: loki_py_problems{kind="files_not_reloaded"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tokens, keys, certificates or the audit file cannot be used on {{ $labels.instance }}."

      - alert: LokiPyRulesNotLoaded
        expr: loki_py_problems{kind="rules_not_loaded"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Rules cannot be read on {{ $labels.instance }}."

      - alert: LokiPyWebhookFails
        expr: loki_py_problems{kind="webhook_fails"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot send alerts to a webhook; `loki-py status` names it."

      - alert: LokiPyTenantsMixed
        expr: max by (job) (loki_py_problems{kind="tenants_mixed"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A second tenant is refused.

      - alert: LokiPyTenantNearLimit
        expr: |
          sum by (job, tenant, limit) (loki_py_limit_ratio{limit="rate"}) >= 0.8
            or max by (job, tenant, limit) (loki_py_limit_ratio{limit="streams"}) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its limit of
            {{ $labels.limit }}.

      - alert: LokiPyWorkerEnded
        expr: max by (job) (loki_py_problems{kind="worker_ended"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A worker has ended.

      - alert: LokiPyCoresUnused
        expr: max by (job) (loki_py_problems{kind="cores_unused"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The process is saturated while cores are free.

      - alert: LokiPyClocksDiffer
        expr: max by (job) (loki_py_problems{kind="clocks_differ"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Clocks differ.

      - alert: LokiPyMixedVersions
        expr: max by (job) (loki_py_problems{kind="mixed_versions"}) > 0
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: Mixed versions.
