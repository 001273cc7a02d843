# When each alert fires, and that it does not fire a moment earlier. `promtool test rules` reads this.
rule_files: [../../deploy/alerts/meridian.yaml]
evaluation_interval: 30s
tests:
  - interval: 1m # b does not acknowledge what it gets
    input_series:
      - {series: 'replication_namespace_lag_seconds{cluster="a", namespace="shop", to_cluster="b"}', values: 0 0 61 120 180 240}
    alert_rule_test:
      - {eval_time: 3m, alertname: MeridianBehind}
      - eval_time: 5m
        alertname: MeridianBehind
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, namespace: shop, to_cluster: b}
            exp_annotations: {summary: "b is 4m 0s behind a in namespace shop"}
  - interval: 1m
    input_series:
      - {series: 'replication_gap{cluster="a", to_cluster="b"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianFullResend}
      - eval_time: 1m
        alertname: MeridianFullResend
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, to_cluster: b}
            exp_annotations: {summary: "b needs a resync from a: its outage outlasted the replication backlog"}
  - interval: 1m
    input_series:
      - {series: 'replication_held_back_seconds{cluster="a", to_cluster="b", limit="bytes-in-flight"}', values: 0 40 100}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianHeldBack}
      - eval_time: 2m
        alertname: MeridianHeldBack
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, to_cluster: b, limit: bytes-in-flight}
            exp_annotations: {summary: "Flow control throttles replication from a to b (bytes-in-flight)"}
  - interval: 1m
    input_series:
      - {series: 'replication_quarantined{cluster="b", namespace="shop", from_cluster="a"}', values: 0 2 2}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianQuarantine}
      - eval_time: 2m
        alertname: MeridianQuarantine
        exp_alerts:
          - exp_labels: {severity: critical, cluster: b, namespace: shop, from_cluster: a}
            exp_annotations: {summary: "b cannot apply 2 tasks from a in namespace shop"}
  - interval: 1m
    input_series:
      - {series: 'erasure_waiting_seconds{cluster="a", namespace="shop"}', values: 3590 3650}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianErasureWaits}
      - eval_time: 1m
        alertname: MeridianErasureWaits
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, namespace: shop}
            exp_annotations: {summary: "a keeps expired and deleted runs of shop for an absent cluster"}
  - interval: 1m
    input_series:
      - {series: 'replication_digest_mismatches{cluster="b", from_cluster="a"}', values: _ 1}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianClustersDiffer}
      - eval_time: 1m
        alertname: MeridianClustersDiffer
        exp_alerts:
          - exp_labels: {severity: critical, cluster: b, from_cluster: a}
            exp_annotations: {summary: "b and a derived different state from the same events"}
  - interval: 1m
    input_series:
      - {series: 'namespace_name_collisions{cluster="a", namespace="shop", from_cluster="a", to_cluster="b"}', values: 0 1 1}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianNameCollision}
      - eval_time: 2m
        alertname: MeridianNameCollision
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, from_cluster: a, to_cluster: b}
            exp_annotations: {summary: "a and b have different namespaces named shop"}
  - interval: 1m # the counter appears with the first failure, and the alert ends by itself
    input_series:
      - {series: 'handovers{cluster="a", namespace="shop", to_cluster="b", outcome="kept"}', values: _ 1x20}
      - {series: 'handovers{cluster="a", namespace="shop", to_cluster="b", outcome="moved"}', values: 1+1x20}
    alert_rule_test:
      - {eval_time: 15m, alertname: MeridianFailoverFailed}
      - eval_time: 2m
        alertname: MeridianFailoverFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, to_cluster: b, outcome: kept}
            exp_annotations: {summary: "The failover of shop to b failed: kept"}
  - interval: 1m # one of two pauses was longer than a second
    input_series:
      - {series: 'handover_pause_seconds_count{cluster="a", namespace="shop", to_cluster="b"}', values: 1 2x20}
      - {series: 'handover_pause_seconds_bucket{cluster="a", namespace="shop", to_cluster="b", le="1"}', values: 1 1x20}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianLongPause}
      - eval_time: 1m
        alertname: MeridianLongPause
        exp_alerts:
          - exp_labels: {severity: info, namespace: shop, to_cluster: b}
            exp_annotations: {summary: "The failover of shop to b paused writes for more than a second"}
  - interval: 1m
    input_series:
      - {series: 'replication_lost_events{cluster="b", namespace="shop"}', values: _ _ 3x100}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianEventsLost}
      - eval_time: 2m
        alertname: MeridianEventsLost
        exp_alerts:
          - exp_labels: {severity: critical, cluster: b, namespace: shop}
            exp_annotations: {summary: "Events of shop lost a conflict after a forced failover"}
  - interval: 1m # both clusters report a failover that happened after 100 s
    input_series:
      - {series: 'automatic_failover_timestamp_seconds{cluster="b", namespace="shop", from_cluster="a", to_cluster="b"}', values: _ _ 100x60}
      - {series: 'automatic_failover_timestamp_seconds{cluster="a", namespace="shop", from_cluster="a", to_cluster="b"}', values: _ _ 100x60}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianFailedOver}
      - eval_time: 2m
        alertname: MeridianFailedOver
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, from_cluster: a, to_cluster: b}
            exp_annotations: {summary: "The quorum moved shop from a to b because of a fault"}
      - {eval_time: 32m, alertname: MeridianFailedOver}
  - interval: 1m # a had a quorum, c never
    input_series:
      - {series: 'quorum_leader{cluster="a"}', values: 1 1 0 0 0}
      - {series: 'quorum_leader{cluster="c"}', values: 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianNoQuorum}
      - eval_time: 3m
        alertname: MeridianNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "a cannot reach a majority of the quorum"}
  - interval: 1m
    input_series:
      - {series: 'quorum_lease_seconds{cluster="a"}', values: 2.5 2.8 0 0 0}
      - {series: 'quorum_lease_seconds{cluster="c"}', values: 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianNoLease}
      - eval_time: 3m
        alertname: MeridianNoLease
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "a has no lease and cannot serve namespaces in mode automatic"}
  - interval: 1m
    input_series:
      - {series: 'quorum_leader{cluster="a"}', values: 1x5}
      - {series: 'quorum_spare_members{cluster="a"}', values: 1 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianQuorumFragile}
      - eval_time: 3m
        alertname: MeridianQuorumFragile
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a}
            exp_annotations: {summary: "The quorum cannot tolerate another member failure (seen by a)"}
  - interval: 1m
    input_series:
      - {series: 'quorum_unprotected_namespaces{cluster="a"}', values: 0 1x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianUnprotected}
      - eval_time: 3m
        alertname: MeridianUnprotected
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a}
            exp_annotations: {summary: "Zero RPO is not in force for a synchronous namespace (seen by a)"}
  - interval: 1m
    input_series:
      - {series: 'health_findings{cluster="a", check="store", level="critical"}', values: _ 1x5}
      - {series: 'health_findings{cluster="a", check="lag", level="warning"}', values: 1x6}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianCriticalFinding}
      - eval_time: 3m
        alertname: MeridianCriticalFinding
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a, check: store}
            exp_annotations: {summary: "Callers are not served, by the check store (seen by a)"}
  - interval: 1m
    input_series:
      - {series: 'quorum_blocked_namespaces{cluster="a"}', values: 0 1x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianNamespaceBlocked}
      - eval_time: 3m
        alertname: MeridianNamespaceBlocked
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "A synchronous namespace takes no writes (seen by a)"}
  - interval: 1m
    input_series:
      - {series: 'up{job="meridian", instance="a:9090"}', values: 1 0 0}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianDown}
      - eval_time: 2m
        alertname: MeridianDown
        exp_alerts:
          - exp_labels: {severity: critical, job: meridian, instance: "a:9090"}
            exp_annotations: {summary: "Prometheus cannot scrape a:9090"}
  - interval: 1m # two of a hundred calls fail
    input_series:
      - {series: 'service_requests{cluster="a", service_name="frontend"}', values: 0+100x20}
      - {series: 'service_errors{cluster="a", service_name="frontend"}', values: 0+2x20}
    alert_rule_test:
      - {eval_time: 4m, alertname: MeridianErrors}
      - eval_time: 10m
        alertname: MeridianErrors
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "More than 1% of calls fail in a"}
  - interval: 30s
    input_series:
      - {series: 'persistence_errors{cluster="a", operation="UpdateShard"}', values: 0+10x20}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianDatabaseFails}
      - eval_time: 3m
        alertname: MeridianDatabaseFails
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "The database of a returns errors"}
  - interval: 1m # all writes take between half a second and one
    input_series:
      - {series: 'persistence_latency_bucket{cluster="a", operation="UpdateWorkflowExecution", le="0.5"}', values: 0x20}
      - {series: 'persistence_latency_bucket{cluster="a", operation="UpdateWorkflowExecution", le="1"}', values: 0+100x20}
      - {series: 'persistence_latency_bucket{cluster="a", operation="UpdateWorkflowExecution", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - {eval_time: 4m, alertname: MeridianDatabaseSlow}
      - eval_time: 10m
        alertname: MeridianDatabaseSlow
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a}
            exp_annotations: {summary: "The p99 latency of database writes in a is 995ms"}
  - interval: 1m
    input_series:
      - {series: 'history_requests_refused{cluster="a", instance="a:9090"}', values: 0 0 5 5}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianOverloaded}
      - eval_time: 3m
        alertname: MeridianOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, instance: "a:9090"}
            exp_annotations: {summary: "a:9090 rejects requests because too many are queued for its shards"}
  - interval: 1m
    input_series:
      - {series: 'task_queue_without_workers{cluster="a", namespace="shop", taskqueue="billing", task_type="Activity"}', values: 1x20}
      - {series: 'pending_polls{cluster="a"}', values: 5x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: MeridianNoWorkers}
      - eval_time: 11m
        alertname: MeridianNoWorkers
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, namespace: shop, taskqueue: billing, task_type: Activity}
            exp_annotations: {summary: "Activity tasks wait in billing of shop in a, and no worker polls it"}
  - interval: 1m
    input_series:
      - {series: 'dynamic_config_update_failure{cluster="a", instance="a:9090"}', values: 0 1 1}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianDynamicConfigWrong}
      - eval_time: 2m
        alertname: MeridianDynamicConfigWrong
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, instance: "a:9090"}
            exp_annotations: {summary: "The dynamic configuration of a:9090 is invalid"}
  - interval: 1m
    input_series:
      - {series: 'certificates_expiring{cluster="a", instance="a:9090"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianCertificateExpires}
      - eval_time: 1m
        alertname: MeridianCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, instance: "a:9090"}
            exp_annotations: {summary: "A certificate of a:9090 expires soon"}
  - interval: 1m
    input_series:
      - {series: 'certificates_expired{cluster="a", instance="a:9090"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianCertificateExpired}
      - eval_time: 1m
        alertname: MeridianCertificateExpired
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a, instance: "a:9090"}
            exp_annotations: {summary: "A certificate of a:9090 has expired"}
  - interval: 1m
    input_series:
      - {series: 'certificate_refresh_failures{cluster="a", instance="a:9090"}', values: 0 0 1 1}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianCertificateUnusable}
      - eval_time: 3m
        alertname: MeridianCertificateUnusable
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, instance: "a:9090"}
            exp_annotations: {summary: "a:9090 cannot use a new certificate, and keeps the old one"}
  - interval: 1m
    input_series:
      - {series: 'visibility_lag_seconds{cluster="a", index="search"}', values: 1 1000}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianListsBehind}
      - eval_time: 1m
        alertname: MeridianListsBehind
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, index: search}
            exp_annotations: {summary: "The visibility index search of a lags by more than a minute"}
  - interval: 1m
    input_series:
      - {series: 'archival_lag_seconds{cluster="a", namespace="shop"}', values: 1 1000}
    alert_rule_test:
      - {eval_time: 0m, alertname: MeridianArchivalBehind}
      - eval_time: 1m
        alertname: MeridianArchivalBehind
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, namespace: shop}
            exp_annotations: {summary: "Archival of shop in a lags by more than 15 minutes"}
  - interval: 10s
    input_series:
      - series: shards_failing{instance="a:9090"}
        values: 0x6 1x12
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianShardFailing}
      - eval_time: 3m
        alertname: MeridianShardFailing
        exp_alerts:
          - exp_labels: {severity: critical, instance: "a:9090"}
            exp_annotations: {summary: "A shard of a:9090 panics repeatedly"}
  - interval: 1m # both backups are a minute short of 36 hours old at time 0, and only b takes another
    input_series:
      - {series: 'last_backup_timestamp_seconds{cluster="a"}', values: -129540x3}
      - {series: 'last_backup_timestamp_seconds{cluster="b"}', values: -129540 60x2}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeridianBackupOld}
      - eval_time: 2m
        alertname: MeridianBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a}
            exp_annotations: {summary: "The last backup of a is more than 36 hours old"}
