# Cases for `promtool test rules alerts_test.yml`. Each alert is silent at first, and then fires for the instance a,
# but not for b, unless it is about the whole cluster.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: CoordinatorServiceDead
    interval: 1m
    input_series:
      - {series: 'coordinator_service_dead{job="coordinator", instance="a", service="shop"}', values: _ 1 1 stale}
      - {series: 'coordinator_service_dead{job="coordinator", instance="b", service="shop"}', values: _ 1 1 stale}
    alert_rule_test:
      - {alertname: CoordinatorServiceDead, eval_time: 1m}
      - alertname: CoordinatorServiceDead
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, service: shop}
            exp_annotations:
              summary: "the service shop has lost all its instances: `coordctl services` says how"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
      - {alertname: CoordinatorServiceDead, eval_time: 3m}

  - name: CoordinatorServiceDown
    interval: 1m
    input_series:
      - {series: 'coordinator_service_down{job="coordinator", instance="a", service="shop"}', values: _ 1 1 stale}
      - {series: 'coordinator_service_down{job="coordinator", instance="b", service="shop"}', values: _ 1 1 stale}
    alert_rule_test:
      - {alertname: CoordinatorServiceDown, eval_time: 1m}
      - alertname: CoordinatorServiceDown
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, service: shop}
            exp_annotations:
              summary: "the service shop has no healthy instance"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
      - {alertname: CoordinatorServiceDown, eval_time: 3m}

  - name: CoordinatorMemberDown
    interval: 1m
    input_series:
      - {series: 'up{job="coordinator", instance="a"}', values: 1 0x5}
      - {series: 'up{job="coordinator", instance="b"}', values: 1x6}
      - {series: 'up{job="web", instance="c"}', values: 0x6}
    alert_rule_test:
      - {alertname: CoordinatorMemberDown, eval_time: 1m}
      - alertname: CoordinatorMemberDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a does not answer"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorNoLeader
    interval: 1m
    input_series:
      - {series: 'coordinator_has_leader{job="coordinator", instance="a"}', values: 1 0x5}
      - {series: 'coordinator_has_leader{job="coordinator", instance="b"}', values: 1x6}
    alert_rule_test:
      - {alertname: CoordinatorNoLeader, eval_time: 1m}
      - alertname: CoordinatorNoLeader
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, instance: a}
            exp_annotations:
              summary: "a knows no leader: writes and linearizable reads fail there"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorMemberSick
    interval: 15s
    input_series:
      - {series: 'coordinator_trouble{job="coordinator", instance="a", cause="disk-hangs"}', values: 0 1x5}
      - {series: 'coordinator_trouble{job="coordinator", instance="b", cause="disk-hangs"}', values: 0x6}
    alert_rule_test:
      - {alertname: CoordinatorMemberSick, eval_time: 15s}
      - alertname: CoordinatorMemberSick
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, cause: disk-hangs}
            exp_annotations:
              summary: "a has the trouble disk-hangs: `coordctl doctor` says what to do"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorClockDiffers
    interval: 1m
    input_series:
      - {series: 'coordinator_clock_offset_seconds{job="coordinator", instance="a"}', values: -3600x5}
      - {series: 'coordinator_clock_offset_seconds{job="coordinator", instance="b"}', values: 0.5x5}
    alert_rule_test:
      - {alertname: CoordinatorClockDiffers, eval_time: 30s}
      - alertname: CoordinatorClockDiffers
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "the clock of a differs from those of the other members: run NTP"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorWriteTimeAhead
    interval: 1m
    input_series:
      - {series: 'coordinator_write_time_ahead_seconds{job="coordinator", instance="a"}', values: 3600x9}
    alert_rule_test:
      - {alertname: CoordinatorWriteTimeAhead, eval_time: 4m}
      - alertname: CoordinatorWriteTimeAhead
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator}
            exp_annotations:
              summary: "writes get a time in the future: `coordctl doctor` says what to do"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorAlarm
    interval: 1m
    input_series:
      - {series: 'coordinator_alarms{job="coordinator", instance="a", kind="diverged"}', values: 1x5}
      - {series: 'coordinator_alarms{job="coordinator", instance="b", kind="diverged"}', values: 0x5}
    alert_rule_test:
      - {alertname: CoordinatorAlarm, eval_time: 15s}
      - alertname: CoordinatorAlarm
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, instance: a, kind: diverged}
            exp_annotations:
              summary: "alarm diverged: `coordctl status` says what to do"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorLeaderChanges
    interval: 1m
    input_series:
      - {series: 'coordinator_leader_changes_total{job="coordinator", instance="a"}', values: 0x9 1 2 3 4 5x5}
      - {series: 'coordinator_leader_changes_total{job="coordinator", instance="b"}', values: 0x9 1x9}
      # The other cluster has a rolling restart.
      - {series: 'coordinator_leader_changes_total{job="coordinator2", instance="c"}', values: 0x9 1 2 3 4 5x5}
      - {series: 'process_start_time_seconds{job="coordinator2", instance="d"}', values: 0x9 600x9}
    alert_rule_test:
      - {alertname: CoordinatorLeaderChanges, eval_time: 12m}
      - alertname: CoordinatorLeaderChanges
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a saw 5 changes of leader in 15 minutes"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorMemberBehind
    interval: 1m
    input_series:
      - {series: 'coordinator_applied_index{job="coordinator", instance="a"}', values: 100x9}
      - {series: 'coordinator_applied_index{job="coordinator", instance="b"}', values: 100+10x9}
    alert_rule_test:
      - {alertname: CoordinatorMemberBehind, eval_time: 2m}
      - alertname: CoordinatorMemberBehind
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a is more than a minute behind the others"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorMembersDisconnected
    interval: 1m
    input_series:
      - {series: 'coordinator_peer_connected{job="coordinator", instance="a", peer="n3"}', values: 0x5}
      - {series: 'coordinator_peer_connected{job="coordinator", instance="b", peer="n3"}', values: 1x5}
    alert_rule_test:
      - {alertname: CoordinatorMembersDisconnected, eval_time: 1m}
      - alertname: CoordinatorMembersDisconnected
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, peer: n3}
            exp_annotations:
              summary: "a has no connection to n3"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorSlowDisk
    interval: 1m
    input_series:
      - {series: 'coordinator_journal_sync_duration_seconds_bucket{job="coordinator", instance="a", le="0.128"}', values: 0x20}
      - {series: 'coordinator_journal_sync_duration_seconds_bucket{job="coordinator", instance="a", le="0.256"}', values: 0+100x20}
      - {series: 'coordinator_journal_sync_duration_seconds_bucket{job="coordinator", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'coordinator_journal_sync_duration_seconds_bucket{job="coordinator", instance="b", le="0.064"}', values: 0+100x20}
      - {series: 'coordinator_journal_sync_duration_seconds_bucket{job="coordinator", instance="b", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - {alertname: CoordinatorSlowDisk, eval_time: 9m}
      - alertname: CoordinatorSlowDisk
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "the disk of a takes 254.7ms for an fsync"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorSlowWrites
    interval: 1m
    input_series:
      - {series: 'coordinator_proposal_duration_seconds_bucket{job="coordinator", instance="a", le="0.512"}', values: 0x20}
      - {series: 'coordinator_proposal_duration_seconds_bucket{job="coordinator", instance="a", le="1.024"}', values: 0+100x20}
      - {series: 'coordinator_proposal_duration_seconds_bucket{job="coordinator", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'coordinator_proposal_duration_seconds_bucket{job="coordinator", instance="b", le="0.064"}', values: 0+100x20}
      - {series: 'coordinator_proposal_duration_seconds_bucket{job="coordinator", instance="b", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - {alertname: CoordinatorSlowWrites, eval_time: 9m}
      - alertname: CoordinatorSlowWrites
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "writes through a take 1.019s"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorWritesFail
    interval: 1m
    input_series:
      - {series: 'coordinator_proposals_failed_total{job="coordinator", instance="a", reason="NO_LEADER"}', values: 0+60x9}
      - {series: 'coordinator_proposals_failed_total{job="coordinator", instance="b", reason="STOPPING"}', values: 0+60x9}
      - {series: 'coordinator_proposals_failed_total{job="coordinator", instance="b", reason="NO_LEADER"}', values: 0 500x8}
    alert_rule_test:
      - {alertname: CoordinatorWritesFail, eval_time: 2m}
      - alertname: CoordinatorWritesFail
        eval_time: 2m30s
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, reason: NO_LEADER}
            exp_annotations:
              summary: "1.00 writes per second fail on a: NO_LEADER"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorBusy
    interval: 1m
    input_series:
      - {series: 'coordinator_event_loop_delay_seconds_bucket{job="coordinator", instance="a", le="0.128"}', values: 0x20}
      - {series: 'coordinator_event_loop_delay_seconds_bucket{job="coordinator", instance="a", le="0.256"}', values: 0+100x20}
      - {series: 'coordinator_event_loop_delay_seconds_bucket{job="coordinator", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'coordinator_event_loop_delay_seconds_bucket{job="coordinator", instance="b", le="0.064"}', values: 0+100x20}
      - {series: 'coordinator_event_loop_delay_seconds_bucket{job="coordinator", instance="b", le="+Inf"}', values: 0+100x20}
    alert_rule_test:
      - {alertname: CoordinatorBusy, eval_time: 9m}
      - alertname: CoordinatorBusy
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a is overloaded: its work is delayed by 254.7ms"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorStalls
    interval: 1m
    input_series:
      - {series: 'coordinator_event_loop_stalls_total{job="coordinator", instance="a"}', values: 0+1x12}
      - {series: 'coordinator_event_loop_stalls_total{job="coordinator", instance="b"}', values: 0 1x11}
    alert_rule_test:
      - {alertname: CoordinatorStalls, eval_time: 4m}
      - alertname: CoordinatorStalls
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "the event loop of a stalls repeatedly; its log names the cause"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorStateNearlyFull
    interval: 1m
    input_series:
      - {series: 'coordinator_state_size_bytes{job="coordinator", instance="a"}', values: 950x12}
      - {series: 'coordinator_state_size_bytes{job="coordinator", instance="b"}', values: 850x12}
      - {series: 'coordinator_state_size_max_bytes{job="coordinator", instance="a"}', values: 1000x12}
      - {series: 'coordinator_state_size_max_bytes{job="coordinator", instance="b"}', values: 1000x12}
    alert_rule_test:
      - {alertname: CoordinatorStateNearlyFull, eval_time: 9m}
      - alertname: CoordinatorStateNearlyFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "the state takes 95% of its quota; at 100 % writes are refused"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'coordinator_disk_free_bytes{job="coordinator", instance="a"}', values: 524288000x6}
      - {series: 'coordinator_disk_free_bytes{job="coordinator", instance="b"}', values: 2000000000x6}
    alert_rule_test:
      - {alertname: CoordinatorDiskNearlyFull, eval_time: 4m}
      - alertname: CoordinatorDiskNearlyFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "500MiB left on the disk of a"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorSessionsExpire
    interval: 1m
    input_series:
      - {series: 'coordinator_sessions_expired_total{job="coordinator", instance="a", cause="silent"}', values: 0 40x7 120x5}
      - {series: 'coordinator_sessions_expired_total{job="coordinator", instance="a", cause="unattended"}', values: 0+1000x14}
      - {series: 'coordinator_sessions_expired_total{job="coordinator", instance="b"}', values: 0x14}
      - {series: 'coordinator_sessions{job="coordinator", instance="a"}', values: 100x14}
      - {series: 'coordinator_sessions{job="coordinator", instance="b"}', values: 100x14}
    alert_rule_test:
      - {alertname: CoordinatorSessionsExpire, eval_time: 5m}
      - alertname: CoordinatorSessionsExpire
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator}
            exp_annotations:
              summary: "80 sessions expired in 5 minutes: clients crash or can't reach the cluster"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorSlowWatchers
    interval: 1m
    input_series:
      - {series: 'coordinator_watches_overflowed_total{job="coordinator", instance="a"}', values: 0+1x20}
      - {series: 'coordinator_watches_overflowed_total{job="coordinator", instance="b"}', values: 0 1x19}
    alert_rule_test:
      - {alertname: CoordinatorSlowWatchers, eval_time: 15m}
      - alertname: CoordinatorSlowWatchers
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "clients of a read their watches too slowly"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorSlowSubscribers
    interval: 1m
    input_series:
      - {series: 'coordinator_channel_subscribers_cut_off_total{job="coordinator", instance="a"}', values: 0+1x20}
      - {series: 'coordinator_channel_subscribers_cut_off_total{job="coordinator", instance="b"}', values: 0 1x19}
    alert_rule_test:
      - {alertname: CoordinatorSlowSubscribers, eval_time: 15m}
      - alertname: CoordinatorSlowSubscribers
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "subscribers of channels on a read too slowly, and miss messages"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorConnectionsRefused
    interval: 1m
    input_series:
      - {series: 'coordinator_front_connections_total{job="coordinator", instance="a", fate="refused"}', values: 0+1x5}
      - {series: 'coordinator_front_connections_total{job="coordinator", instance="b", fate="accepted"}', values: 0+9x5}
    alert_rule_test:
      - {alertname: CoordinatorConnectionsRefused, eval_time: 1m}
      - alertname: CoordinatorConnectionsRefused
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, fate: refused}
            exp_annotations:
              summary: "a has reached its limit of connections"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorShareExceeded
    interval: 1m
    input_series:
      - {series: 'coordinator_share_refusals_total{job="coordinator", instance="a", resource="watches"}', values: 0 1x8}
      - {series: 'coordinator_share_refusals_total{job="coordinator", instance="b", resource="watches"}', values: 3x9}
    alert_rule_test:
      - {alertname: CoordinatorShareExceeded, eval_time: 1m}
      - alertname: CoordinatorShareExceeded
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, resource: watches}
            exp_annotations:
              summary: "a caller holds its fair share of the watches: `coordctl doctor` names it"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorQuotaNearlyUsed
    interval: 1m
    input_series:
      - {series: 'coordinator_quota_used{job="coordinator", instance="a", kind="user", name="ann", resource="sessions"}', values: 95x16}
      - {series: 'coordinator_quota_limit{job="coordinator", instance="a", kind="user", name="ann", resource="sessions"}', values: 100x16}
      - {series: 'coordinator_quota_used{job="coordinator", instance="a", kind="user", name="bob", resource="sessions"}', values: 1x16}
      - {series: 'coordinator_quota_limit{job="coordinator", instance="a", kind="user", name="bob", resource="sessions"}', values: 0x16}
    alert_rule_test:
      - {alertname: CoordinatorQuotaNearlyUsed, eval_time: 14m}
      - alertname: CoordinatorQuotaNearlyUsed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, kind: user, name: ann, resource: sessions}
            exp_annotations:
              summary: "the user ann uses 95% of its sessions"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorWebhooksFail
    interval: 1m
    input_series:
      - {series: 'coordinator_webhooks{job="coordinator", instance="a", state="failing"}', values: 1x16}
      - {series: 'coordinator_webhooks{job="coordinator", instance="b", state="failing"}', values: 2x16}
      - {series: 'coordinator_webhooks{job="coordinator", instance="a", state="active"}', values: 5x16}
    alert_rule_test:
      - {alertname: CoordinatorWebhooksFail, eval_time: 14m}
      - alertname: CoordinatorWebhooksFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator}
            exp_annotations:
              summary: "3 webhooks can't be delivered: `coordctl webhook list` says why"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorWebhooksGone
    interval: 1m
    input_series:
      - {series: 'coordinator_webhooks_gone{job="coordinator", instance="a"}', values: 2x16}
      - {series: 'coordinator_webhooks_gone{job="coordinator", instance="b"}', values: 2x16}
    alert_rule_test:
      - {alertname: CoordinatorWebhooksGone, eval_time: 14m}
      - alertname: CoordinatorWebhooksGone
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator}
            exp_annotations:
              summary: "2 webhooks are paused, as their targets answered 410: resume or remove them"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorOpenFiles
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="coordinator", instance="a"}', values: 900x6}
      - {series: 'process_open_fds{job="coordinator", instance="b"}', values: 100x6}
      - {series: 'process_max_fds{job="coordinator", instance="a"}', values: 1000x6}
      - {series: 'process_max_fds{job="coordinator", instance="b"}', values: 1000x6}
    alert_rule_test:
      - {alertname: CoordinatorOpenFiles, eval_time: 4m}
      - alertname: CoordinatorOpenFiles
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a uses 90% of its open files"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorBackupOld
    interval: 1m
    input_series:
      - {series: 'coordinator_backup_timestamp_seconds{job="coordinator", instance="a"}', values: 60x40}
      - {series: 'coordinator_backup_timestamp_seconds{job="coordinator", instance="b"}', values: 0+60x40}
      - {series: 'coordinator_backup_interval_seconds{job="coordinator", instance="a"}', values: 300x40}
      - {series: 'coordinator_backup_interval_seconds{job="coordinator", instance="b"}', values: 300x40}
    alert_rule_test:
      - {alertname: CoordinatorBackupOld, eval_time: 26m}
      - alertname: CoordinatorBackupOld
        eval_time: 27m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a has no recent backup: `coordctl doctor` says why"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorBackupFails
    interval: 1m
    input_series:
      - {series: 'coordinator_backup_failing{job="coordinator", instance="a"}', values: 1x20}
      - {series: 'coordinator_backup_failing{job="coordinator", instance="b"}', values: 1x5 0x15}
    alert_rule_test:
      - {alertname: CoordinatorBackupFails, eval_time: 14m}
      - alertname: CoordinatorBackupFails
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a}
            exp_annotations:
              summary: "a can't take backups: `coordctl doctor` says why"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorClientCertificatesEnd
    interval: 1m
    # Both nodes see the same certificates. Those of shop are renewed after 20 minutes.
    input_series:
      - {series: 'coordinator_client_certificates_ending{job="coordinator", instance="a"}', values: 2x30}
      - {series: 'coordinator_client_certificates_ending{job="coordinator", instance="b"}', values: 0x30}
      - {series: 'coordinator_client_certificates_ending{job="coordinator", instance="a", name="shop"}', values: 1x20 stale}
      - {series: 'coordinator_client_certificates_ending{job="coordinator", instance="b", name="shop"}', values: 1x20 stale}
    alert_rule_test:
      - {alertname: CoordinatorClientCertificatesEnd, eval_time: 14m}
      - alertname: CoordinatorClientCertificatesEnd
        eval_time: 15m
        exp_alerts:
          - &unnamed_certificates
            exp_labels: {severity: warning, job: coordinator}
            exp_annotations:
              summary: "2 or more certificates of users that `coordctl doctor` names end soon: renew them"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
          - exp_labels: {severity: warning, job: coordinator, name: shop}
            exp_annotations:
              summary: "1 or more certificates of shop end soon: renew them"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
      - {alertname: CoordinatorClientCertificatesEnd, eval_time: 22m, exp_alerts: [*unnamed_certificates]}

  - name: CoordinatorCertificateReloadFails
    interval: 1m
    # On b, the key arrived a moment after the certificate.
    input_series:
      - {series: 'coordinator_certificate_reload_failing{job="coordinator", instance="a", setting="tls_cert_file"}', values: 1x10}
      - {series: 'coordinator_certificate_reload_failing{job="coordinator", instance="b", setting="tls_cert_file"}', values: 1 0x9}
    alert_rule_test:
      - {alertname: CoordinatorCertificateReloadFails, eval_time: 4m}
      - alertname: CoordinatorCertificateReloadFails
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, setting: tls_cert_file}
            exp_annotations:
              summary: "a can't use its changed certificate files: `coordctl doctor` says why"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorCertificateExpires
    interval: 1m
    # The certificate of b is short-lived, and not due yet.
    input_series: &certificates
      - series: 'coordinator_certificate_expiry_timestamp_seconds{job="coordinator", instance="a", setting="tls_cert_file"}'
        values: 87600x30
      - series: 'coordinator_certificate_expiry_timestamp_seconds{job="coordinator", instance="b", setting="tls_cert_file"}'
        values: 40000x30
      - {series: 'coordinator_certificate_renewal_due{job="coordinator", instance="a", setting="tls_cert_file"}', values: 1x30}
      - {series: 'coordinator_certificate_renewal_due{job="coordinator", instance="b", setting="tls_cert_file"}', values: 0x30}
    alert_rule_test:
      - {alertname: CoordinatorCertificateExpires, eval_time: 14m}
      - alertname: CoordinatorCertificateExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, instance: a, setting: tls_cert_file}
            exp_annotations:
              summary: "tls_cert_file of a expires in 1d 0h 5m 0s: renew it"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorCertificateExpiresToday
    interval: 1m
    input_series: *certificates
    alert_rule_test:
      - {alertname: CoordinatorCertificateExpiresToday, eval_time: 20m}
      - alertname: CoordinatorCertificateExpiresToday
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, instance: a, setting: tls_cert_file}
            exp_annotations:
              summary: "tls_cert_file of a has less than a day left: then new connections fail"
              runbook: docs/operate/monitoring.md#alerts-on-machines

  - name: CoordinatorDown
    interval: 1m
    input_series:
      - {series: 'up{job="coordinator", instance="a"}', values: 0x5}
      - {series: 'up{job="coordinator", instance="b"}', values: 1 1 0x3}
    alert_rule_test:
      - {alertname: CoordinatorDown, eval_time: 2m}
      - alertname: CoordinatorDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator}
            exp_annotations:
              summary: "no node of coordinator answers"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorTargetsMissing
    interval: 1m
    input_series:
      - {series: 'up{job="coordinator", instance="a"}', values: 1 stale}
      - {series: 'up{job="coordinator2", instance="b"}', values: 1x5}
      - {series: 'coordinator_has_leader{job="coordinator", instance="a"}', values: 1 stale}
    alert_rule_test:
      - {alertname: CoordinatorTargetsMissing, eval_time: 1m}
      - alertname: CoordinatorTargetsMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator}
            exp_annotations:
              summary: "Prometheus finds no node of coordinator to scrape"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: Only the jobs of nodes count as clusters
    interval: 1m
    input_series:
      - {series: 'up{job="production", instance="a"}', values: 1x5}
      - {series: 'coordinator_has_leader{job="production", instance="a"}', values: 1x5}
      - {series: 'up{job="coordinator-ui", instance="a"}', values: 0x2 stale}
      - {series: 'up{job="coordinator2", instance="a"}', values: 1 0 0 stale}
      - {series: 'coordinator_has_leader{job="coordinator2", instance="a"}', values: 1 stale}
    alert_rule_test:
      - alertname: CoordinatorDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator2}
            exp_annotations:
              summary: "no node of coordinator2 answers"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: No targets are missing if the job of the nodes has another name
    interval: 1m
    input_series:
      - {series: 'up{job="production", instance="a"}', values: 1x5}
      - {series: 'coordinator_has_leader{job="production", instance="a"}', values: 1x5}
      - {series: 'up{job="coordinator-ui", instance="a"}', values: 1 stale}
    alert_rule_test:
      - {alertname: CoordinatorTargetsMissing, eval_time: 5m}

  - name: CoordinatorTargetsMissing from the start
    interval: 1m
    input_series:
      - {series: 'up{job="web", instance="a"}', values: 1x5}
    alert_rule_test:
      - {alertname: CoordinatorTargetsMissing, eval_time: 30s}
      - alertname: CoordinatorTargetsMissing
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Prometheus finds no node to scrape"
              runbook: docs/operate/monitoring.md#alerts-on-outages

  - name: CoordinatorServiceDead without names
    interval: 1m
    input_series:
      - {series: 'coordinator_service_dead{job="coordinator", instance="a", service="(hidden)"}', values: 2x3}
    alert_rule_test:
      - {alertname: CoordinatorServiceDead, eval_time: 15s}
      - alertname: CoordinatorServiceDead
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: coordinator, service: (hidden)}
            exp_annotations:
              summary: "dead services: 2; `coordctl doctor` names them"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorShareNearlyUsed
    interval: 1m
    input_series:
      - {series: 'coordinator_share_used_ratio{job="coordinator", instance="a", kind="share", resource="sessions"}', values: 0.95x3}
    alert_rule_test:
      - {alertname: CoordinatorShareNearlyUsed, eval_time: 30s}
      - alertname: CoordinatorShareNearlyUsed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, kind: share, resource: sessions}
            exp_annotations:
              summary: "a user, whom `coordctl doctor` names, uses 95% of its fair share of the sessions"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

  - name: CoordinatorQuotaExceeded
    interval: 1m
    input_series:
      - {series: 'coordinator_quota_refusing_seconds{job="coordinator", instance="a", kind="user", name="ann", resource="sessions"}', values: 0x4}
      - {series: 'coordinator_quota_refusing_seconds{job="coordinator", instance="a", kind="user", name="ann", resource="writes_per_s"}', values: 5 5 5}
    alert_rule_test:
      - {alertname: CoordinatorQuotaExceeded, eval_time: 30s}
      - alertname: CoordinatorQuotaExceeded
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: coordinator, kind: user, name: ann, resource: sessions}
            exp_annotations:
              summary: "the quota of the user ann for sessions refuses requests"
              runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
