# Generated from examples/monitoring/alerts.yml by `make manifests`.
# Alerts for Coordinator; docs/reference/metrics.md explains the figures. All members of a cluster belong to one job of Prometheus,
# whose name begins with "coordinator".
groups:
  - name: coordinator
    rules:
      - alert: CoordinatorServiceDead
        expr: max by (job, service) (coordinator_service_dead) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if eq $labels.service "(hidden)" }}dead services: {{ $value }}; `coordctl doctor` names them
            {{- else }}the service {{ $labels.service }} has lost all its instances: `coordctl services` says how{{ end }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorServiceDown
        expr: max by (job, service) (coordinator_service_down) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if eq $labels.service "(hidden)" }}services that are down: {{ $value }}; `coordctl doctor` names them
            {{- else }}the service {{ $labels.service }} has no healthy instance{{ end }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      # While any node answers, a job counts only if it has had a node, because other jobs may have similar names.
      - alert: CoordinatorDown
        expr: >-
          (max by (job) (up{job=~"coordinator.*"}) == 0 unless on () coordinator_has_leader)
          or (max by (job) (up) == 0 and on (job) max_over_time(coordinator_has_leader[24h]))
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no node of {{ $labels.job }} answers"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorTargetsMissing
        expr: >-
          (max by (job) (max_over_time(coordinator_has_leader[1h])) unless max by (job) (up))
          or on () absent(up{job=~"coordinator.*"} or coordinator_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no node{{ with $labels.job }} of {{ . }}{{ end }} to scrape"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorMemberDown
        expr: up{job=~"coordinator.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorNoLeader
        expr: coordinator_has_leader == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader: writes and linearizable reads fail there"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorMemberSick
        expr: coordinator_trouble == 1
        for: 5s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the trouble {{ $labels.cause }}: `coordctl doctor` says what to do"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorAlarm
        expr: coordinator_alarms > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "alarm {{ $labels.kind }}: `coordctl status` says what to do"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      # Each member that has restarted explains one change.
      - alert: CoordinatorLeaderChanges
        expr: >-
          increase(coordinator_leader_changes_total[15m]) > 4
          unless round(increase(coordinator_leader_changes_total[15m]))
          <= on (job) group_left () 4 + count by (job) (changes(process_start_time_seconds{job=~"coordinator.*"}[15m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} changes of leader in 15 minutes"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorMemberBehind
        expr: >-
          coordinator_applied_index
          < on (job) group_left () max by (job) (coordinator_applied_index offset 1m)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is more than a minute behind the others"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorMembersDisconnected
        expr: coordinator_peer_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to {{ $labels.peer }}"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorSlowDisk
        expr: >-
          histogram_quantile(0.99, rate(coordinator_journal_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for an fsync"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorSlowWrites
        expr: histogram_quantile(0.99, rate(coordinator_proposal_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "writes through {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      # `for` outlasts the window, so one election does not fire this. `irate` serves rare scrapes.
      - alert: CoordinatorWritesFail
        expr: >-
          (rate(coordinator_proposals_failed_total{reason!="STOPPING"}[1m])
          or irate(coordinator_proposals_failed_total{reason!="STOPPING"}[3m])) > 0.05
        for: 90s
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | printf \"%.2f\" }} writes per second fail on {{ $labels.instance }}: {{ $labels.reason }}"
          runbook: docs/operate/monitoring.md#alerts-on-outages

      - alert: CoordinatorBusy
        expr: histogram_quantile(0.99, rate(coordinator_event_loop_delay_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded: its work is delayed by {{ $value | humanizeDuration }}"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorStalls
        expr: increase(coordinator_event_loop_stalls_total[10m]) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.instance }} stalls repeatedly; its log names the cause"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorStateNearlyFull
        expr: coordinator_state_size_bytes / coordinator_state_size_max_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the state takes {{ $value | humanizePercentage }} of its quota; at 100 % writes are refused"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorDiskNearlyFull
        expr: coordinator_disk_free_bytes < 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B left on the disk of {{ $labels.instance }}"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorBackupOld
        expr: time() - coordinator_backup_timestamp_seconds > 2 * coordinator_backup_interval_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no recent backup: `coordctl doctor` says why"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorBackupFails
        expr: coordinator_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't take backups: `coordctl doctor` says why"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorCertificateExpires
        expr: coordinator_certificate_expiry_timestamp_seconds - time() and coordinator_certificate_renewal_due == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}: renew it"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorCertificateExpiresToday
        expr: >-
          coordinator_certificate_expiry_timestamp_seconds - time() < 86400
          and coordinator_certificate_renewal_due == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} has less than a day left: then new connections fail"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorClientCertificatesEnd
        expr: max by (job, name) (coordinator_client_certificates_ending) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} or more certificates of {{ or $labels.name "users that `coordctl doctor` names" }} end soon: renew them
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorCertificateReloadFails
        expr: coordinator_certificate_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use its changed certificate files: `coordctl doctor` says why"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      # Single crashes are ordinary, and each can leave several sessions. Keys with a TTL are meant to expire.
      - alert: CoordinatorSessionsExpire
        expr: >-
          sum by (job) (increase(coordinator_sessions_expired_total{cause!="unattended"}[5m]))
          > 50 + 0.2 * max by (job) (coordinator_sessions)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} sessions expired in 5 minutes: clients crash or can't reach the cluster"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorSlowWatchers
        expr: rate(coordinator_watches_overflowed_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "clients of {{ $labels.instance }} read their watches too slowly"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorClockDiffers
        expr: abs(coordinator_clock_offset_seconds) > 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from those of the other members: run NTP"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorWriteTimeAhead
        expr: max by (job) (coordinator_write_time_ahead_seconds) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "writes get a time in the future: `coordctl doctor` says what to do"
          runbook: docs/operate/monitoring.md#alerts-on-machines

      - alert: CoordinatorSlowSubscribers
        expr: rate(coordinator_channel_subscribers_cut_off_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "subscribers of channels on {{ $labels.instance }} read too slowly, and miss messages"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorConnectionsRefused
        expr: rate(coordinator_front_connections_total{fate="refused"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has reached its limit of connections"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorShareNearlyUsed
        expr: max by (job, kind, name, resource) (coordinator_share_used_ratio)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $labels.kind "total" }}the cluster uses {{ $value | humanizePercentage }} of its {{ $labels.resource }}
            {{- else }}{{ or $labels.name "a user, whom `coordctl doctor` names," }} uses {{ $value | humanizePercentage }}
            of its fair share of the {{ $labels.resource }}{{ end }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      # Clients retry bursts of writes. CoordinatorWritesFail reports it if their refusal lasts.
      - alert: CoordinatorShareExceeded
        expr: rate(coordinator_share_refusals_total{resource!~".*open writes"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a caller holds its fair share of the {{ $labels.resource }}: `coordctl doctor` names it"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorQuotaNearlyUsed
        expr: max by (job, kind, name, resource) (coordinator_quota_used / (coordinator_quota_limit > 0)) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $labels.name "(hidden)" }}a {{ $labels.kind }}, which `coordctl doctor` names,
            {{- else }}the {{ $labels.kind }} {{ $labels.name }}{{ end }} uses {{ $value | humanizePercentage }} of its {{ $labels.resource }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorQuotaExceeded
        expr: >-
          max by (job, kind, name, resource)
          (coordinator_quota_refusing_seconds{resource!="writes_per_s"}
          or coordinator_quota_refusing_seconds > 60)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $labels.name "(hidden)" }}a quota for {{ $labels.resource }} refuses requests; `coordctl doctor` names its {{ $labels.kind }}
            {{- else }}the quota of the {{ $labels.kind }} {{ $labels.name }} for {{ $labels.resource }} refuses requests{{ end }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      # A webhook whose id was chosen by writing its key has no series of its own, and is only counted.
      - alert: CoordinatorWebhooksFail
        expr: >-
          max by (job, webhook) (coordinator_webhook_stuck{state="failing"})
          or on (job) sum by (job) (coordinator_webhooks{state="failing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.webhook }}the webhook {{ . }}{{ else }}{{ $value }} webhooks{{ end }}
            can't be delivered: `coordctl webhook list` says why
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorWebhooksGone
        expr: >-
          max by (job, webhook) (coordinator_webhook_stuck{state="gone"})
          or on (job) max by (job) (coordinator_webhooks_gone) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with $labels.webhook }}the webhook {{ . }} is paused, as its target answered 410: resume or remove it
            {{- else }}{{ $value }} webhooks are paused, as their targets answered 410: resume or remove them{{ end }}
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients

      - alert: CoordinatorOpenFiles
        expr: process_open_fds{job=~"coordinator.*"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files"
          runbook: docs/operate/monitoring.md#alerts-on-teams-and-clients
