# For Prometheus, below rule_files.
groups:
  - name: loki_py
    rules:
      - alert: LokiPyDown
        expr: absent(loki_build_info) == 1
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

      - alert: LokiPyFlushFails
        expr: increase(loki_ingester_chunks_flush_failures_total[15m]) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write to the object store; its disk fills.

      - alert: LokiPyWalDamaged
        expr: increase(loki_ingester_wal_corruptions_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} found damage in its write-ahead log
            ({{ $labels.type }}).

      - alert: LokiPyEntriesPossiblyLost
        expr: max by (job) (loki_py_ring_possible_losses) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Lost disks may have had the only copies of entries; /ring shows the time range.

      - alert: LokiPyIngestersMissing
        expr: max by (job) (loki_py_ring_missing_ingesters) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} ingesters with data are down; /ring names them. Start them, or
            forget them if their disks are lost.

      - alert: LokiPyMembersUnhealthy
        expr: max by (job, name) (loki_ring_members{state="Unhealthy"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members of the {{ $labels.name }} ring send no heartbeats."

      - alert: LokiPyRepairStalled
        expr: max by (job) (loki_py_ring_repairs) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            A repair does not end, and queries fail if an ingester is down; /ring says
            whose flush it waits for.

      - alert: LokiPyMisconfigured
        expr: max by (job) (loki_py_ring_misconfigurations) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: A member has a wrong store, address or setting; /ring has the remedy.

      - alert: LokiPyMixedVersions
        expr: max by (job) (loki_py_ring_releases) > 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: An upgrade is not complete; /ring lists the release of each instance.

      - alert: LokiPyEtcdUnreachable
        expr: loki_py_etcd_unreachable == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot reach etcd, and uses the last known ring.

      - alert: LokiPyEtcdUnwritable
        expr: loki_py_etcd_unwritable - loki_py_etcd_unreachable == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write to etcd, which may be full. No process
            can start until it can.

      - alert: LokiPyOverridesNotReloaded
        expr: loki_runtime_config_last_reload_successful == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot read its runtime configuration; the last
            good one is in force.

      - alert: LokiPyCertificatesNotReloaded
        expr: loki_py_reload_successful == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot reload its {{ $labels.what }}.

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

      - alert: LokiPyWebhookFails
        expr: sum by (instance, webhook) (increase(loki_py_ruler_webhook_failed_total[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot send alerts to the webhook {{ $labels.webhook }}.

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

      - alert: LokiPyCompactorFailing
        expr: increase(loki_compactor_failures_total[30m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} fails to compact a tenant; /compactor says why.

      - alert: LokiPyCompactorStalled
        expr: |
          changes(loki_compactor_last_successful_run_timestamp_seconds[3h]) == 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has finished no round of compaction for hours.

      - alert: LokiPyDeletionHeld
        expr: loki_compactor_deletion_held == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} distrusts its clock or overrides, and removes nothing.

      - alert: LokiPyObjectsSetAside
        expr: loki_compactor_set_aside_objects > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot read some objects; run loki-py verify.
