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
