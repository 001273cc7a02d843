# Alert rules for Prometheus. docs/reference/alerts.md has a runbook for each.
groups:
  - name: meridian-failover
    rules:
      - alert: MeridianBehind
        expr: max by (cluster, namespace, to_cluster) (replication_namespace_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.to_cluster }} is {{ $value | humanizeDuration }} behind {{ $labels.cluster }} in namespace {{ $labels.namespace }}"
      - alert: MeridianFullResend
        expr: max by (cluster, to_cluster) (replication_gap) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.to_cluster }} needs a resync from {{ $labels.cluster }}: its outage outlasted the replication backlog"
      - alert: MeridianHeldBack
        expr: max by (cluster, to_cluster, limit) (replication_held_back_seconds) > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Flow control throttles replication from {{ $labels.cluster }} to {{ $labels.to_cluster }} ({{ $labels.limit }})"
      - alert: MeridianQuarantine
        expr: sum by (cluster, namespace, from_cluster) (replication_quarantined) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} cannot apply {{ $value }} tasks from {{ $labels.from_cluster }} in namespace {{ $labels.namespace }}"
      - alert: MeridianErasureWaits
        expr: max by (cluster, namespace) (erasure_waiting_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} keeps expired and deleted runs of {{ $labels.namespace }} for an absent cluster"
      - alert: MeridianClustersDiffer
        expr: sum by (cluster, from_cluster) (replication_digest_mismatches) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} and {{ $labels.from_cluster }} derived different state from the same events"
      - alert: MeridianNameCollision
        expr: max by (namespace, from_cluster, to_cluster) (namespace_name_collisions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.from_cluster }} and {{ $labels.to_cluster }} have different namespaces named {{ $labels.namespace }}"
      # A counter is absent until its first increment, so these rules compare it with its earlier value, or else with zero.
      - alert: MeridianFailoverFailed
        expr: |
          sum by (namespace, to_cluster, outcome) (handovers{outcome!="moved"})
            > (sum by (namespace, to_cluster, outcome) (handovers{outcome!="moved"} offset 10m)
              or 0 * sum by (namespace, to_cluster, outcome) (handovers{outcome!="moved"}))
        labels: {severity: warning}
        annotations:
          summary: "The failover of {{ $labels.namespace }} to {{ $labels.to_cluster }} failed: {{ $labels.outcome }}"
      - alert: MeridianLongPause
        expr: |
          sum by (namespace, to_cluster) (handover_pause_seconds_count)
            - sum by (namespace, to_cluster) (handover_pause_seconds_bucket{le=~"1|1.0"})
            > (sum by (namespace, to_cluster) (handover_pause_seconds_count offset 10m)
              - sum by (namespace, to_cluster) (handover_pause_seconds_bucket{le=~"1|1.0"} offset 10m)
              or 0 * sum by (namespace, to_cluster) (handover_pause_seconds_count))
        labels: {severity: info}
        annotations:
          summary: "The failover of {{ $labels.namespace }} to {{ $labels.to_cluster }} paused writes for more than a second"
      - alert: MeridianEventsLost
        expr: |
          sum by (cluster, namespace) (replication_lost_events)
            > (sum by (cluster, namespace) (replication_lost_events offset 1h)
              or 0 * sum by (cluster, namespace) (replication_lost_events))
        labels: {severity: critical}
        annotations:
          summary: "Events of {{ $labels.namespace }} lost a conflict after a forced failover"
  - name: meridian-quorum
    rules:
      - alert: MeridianFailedOver
        expr: time() - max by (namespace, from_cluster, to_cluster) (automatic_failover_timestamp_seconds) < 1800
        labels: {severity: warning}
        annotations:
          summary: "The quorum moved {{ $labels.namespace }} from {{ $labels.from_cluster }} to {{ $labels.to_cluster }} because of a fault"
      # A cluster that was never in a quorum has neither a leader nor a lease.
      - alert: MeridianNoQuorum
        expr: max by (cluster) (quorum_leader) == 0 and max by (cluster) (max_over_time(quorum_leader[1d])) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} cannot reach a majority of the quorum"
      - alert: MeridianNoLease
        expr: max by (cluster) (quorum_lease_seconds) == 0 and max by (cluster) (max_over_time(quorum_lease_seconds[1d])) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no lease and cannot serve namespaces in mode automatic"
      - alert: MeridianUnprotected
        expr: max by (cluster) (quorum_unprotected_namespaces) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Zero RPO is not in force for a synchronous namespace (seen by {{ $labels.cluster }})"
      - alert: MeridianNamespaceBlocked
        expr: max by (cluster) (quorum_blocked_namespaces) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A synchronous namespace takes no writes (seen by {{ $labels.cluster }})"
      - alert: MeridianCriticalFinding
        expr: max by (cluster, check) (health_findings{level="critical"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Callers are not served, by the check {{ $labels.check }} (seen by {{ $labels.cluster }})"
      - alert: MeridianQuorumFragile
        expr: max by (cluster) (quorum_leader) == 1 and min by (cluster) (quorum_spare_members) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The quorum cannot tolerate another member failure (seen by {{ $labels.cluster }})"
  - name: meridian-server
    rules:
      - alert: MeridianDown
        expr: up{job=~".*meridian.*"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
      - alert: MeridianShardFailing
        expr: shards_failing > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A shard of {{ $labels.instance }} panics repeatedly"
      - alert: MeridianErrors
        expr: |
          sum by (cluster) (rate(service_errors{service_name="frontend"}[5m]))
            > 0.01 * sum by (cluster) (rate(service_requests{service_name="frontend"}[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1% of calls fail in {{ $labels.cluster }}"
      - alert: MeridianDatabaseFails
        expr: sum by (cluster) (rate(persistence_errors[1m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The database of {{ $labels.cluster }} returns errors"
      - alert: MeridianDatabaseSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, le) (rate(persistence_latency_bucket{operation=~"Create.*|Update.*"}[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency of database writes in {{ $labels.cluster }} is {{ $value | humanizeDuration }}"
      - alert: MeridianOverloaded
        expr: sum by (cluster, instance) (increase(history_requests_refused[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects requests because too many are queued for its shards"
      - alert: MeridianNoWorkers
        expr: max by (cluster, namespace, taskqueue, task_type) (task_queue_without_workers) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.task_type }} tasks wait in {{ $labels.taskqueue }} of {{ $labels.namespace }} in {{ $labels.cluster }}, and no worker polls it"
      - alert: MeridianListsBehind
        expr: max by (cluster, index) (visibility_lag_seconds) > 60
        labels: {severity: warning}
        annotations:
          summary: "The visibility index {{ $labels.index }} of {{ $labels.cluster }} lags by more than a minute"
      - alert: MeridianArchivalBehind
        expr: max by (cluster, namespace) (archival_lag_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: "Archival of {{ $labels.namespace }} in {{ $labels.cluster }} lags by more than 15 minutes"
      # Suits a daily backup. A cluster that has never recorded a backup has no series, and so no alert.
      - alert: MeridianBackupOld
        expr: time() - max by (cluster) (last_backup_timestamp_seconds) > 36 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.cluster }} is more than 36 hours old"
      - alert: MeridianDynamicConfigWrong
        expr: max by (cluster, instance) (dynamic_config_update_failure) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The dynamic configuration of {{ $labels.instance }} is invalid"
      - alert: MeridianCertificateExpires
        expr: max by (cluster, instance) (certificates_expiring) > 0
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon"
      - alert: MeridianCertificateExpired
        expr: max by (cluster, instance) (certificates_expired) > 0
        labels: {severity: critical}
        annotations:
          summary: "A certificate of {{ $labels.instance }} has expired"
      - alert: MeridianCertificateUnusable
        expr: sum by (cluster, instance) (increase(certificate_refresh_failures[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use a new certificate, and keeps the old one"
