# Prometheus alerting rules for TallyFS; see doc/MONITORING.md.
# After a change, run: promtool test rules alerts_test.yml
#
# Severities: critical needs action now, warning within the working day, and info
# when convenient. Every node reports the alarms and the lag of all members, so
# those rules aggregate by member. A failover causes a few errors and slow requests,
# which clients repeat, so a rule for those must wait longer than its range.
#
# The Prometheus Operator has its own labels endpoint and service, so ours arrive
# there as exported_endpoint and exported_service. The rules accept both names.
groups:
  # These keep one fault from raising alerts that point elsewhere.
  - name: tally-causes
    rules:
      # Such a node takes healthy members for unreachable, and mirrors for stale.
      - record: tally:outdated
        expr: tally_staleness_seconds > 10 or tally_staleness_seconds < 0

      # A critical alert already names the cause of errors, delays and lag.
      - record: tally:cannot_write
        expr: |
          max by (job) (ALERTS{alertname="TallyNoLeader",alertstate="firing"}
            or ALERTS{alertname="TallyStorageFailure",alertstate="firing",kind=~".*_full|disk_stalled"})

  - name: tally-availability
    rules:
      - alert: TallyNodeDown
        expr: up{job=~"(.*/)?tally.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is down
          description: Prometheus cannot scrape it. Check systemctl status tallyd on that host, the network and the name server.
          runbook: doc/OPERATIONS.md#tallynodedown

      - alert: TallyNoLeader
        expr: max by (job, name) (tally_alarm{kind="no_leader"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.name }} has no leader
          description: It cannot serve writes. Start or reconnect a majority of the voters.
          runbook: doc/OPERATIONS.md#tallynoleader

      - alert: TallyMemberUnreachable
        expr: |
          max by (job, name) (tally_alarm{kind=~"unreachable|peer_unreachable"}
            unless on (job, instance) tally:outdated)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.name }} has a connectivity alarm
          description: The cluster tolerates fewer failures. Run tally cluster, and check the member and the network.
          runbook: doc/OPERATIONS.md#tallymemberunreachable

      - alert: TallyAlarm
        expr: |
          max by (job, name, kind) (tally_alarm{kind!~"no_leader|unreachable|peer_unreachable|disk_full|store_full|disk_stalled|corrupt|diverged|hash_mismatch|lost_writes|rolled_back|chunk_lost|blob_dir|blob_disk_full|store_deleted|backup_lost|backup_corrupt|archive_hole|history_window"})
            unless on (job, kind) (tally_alarm{kind=~"lagging|keys_refused"} and on (job) tally:cannot_write)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.name }} has the alarm {{ $labels.kind }}
          description: tally status shows the cause and the next step.
          runbook: doc/OPERATIONS.md#tallyalarm

      - alert: TallyFrequentElections
        expr: sum by (job) (increase(tally_raft_elections_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.job }} changes frequently
          description: Check the disk latency, the load and the network of the voters.
          runbook: doc/OPERATIONS.md#tallyfrequentelections

      - alert: TallyFrequentRestarts
        expr: changes(process_start_time_seconds{job=~"(.*/)?tally.*"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} restarts frequently
          description: tallyd exits when it cannot write or apply the log. Read its log.
          runbook: doc/OPERATIONS.md#tallyfrequentrestarts

  - name: tally-requests
    rules:
      - alert: TallyHighErrorRate
        expr: |
          sum by (job, instance) (rate(tally_endpoint_errors_total{code="5xx",endpoint!="ready",exported_endpoint!="ready"}[2m]))
            / sum by (job, instance) (
              rate(tally_endpoint_requests_total{exported_endpoint="",endpoint!~"ready|health|metrics"}[2m])
              or rate(tally_endpoint_requests_total{exported_endpoint!="",exported_endpoint!~"ready|health|metrics"}[2m])
            ) > 0.001
            unless on (job) tally:cannot_write
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 0.1% of the requests to {{ $labels.instance }} fail
          description: tally_errors_total shows the error codes. Failed readiness checks are not counted.
          runbook: doc/OPERATIONS.md#tallyhigherrorrate

      - alert: TallyManyErrors
        expr: |
          sum by (job, instance) (rate(tally_endpoint_errors_total{code="5xx",endpoint!="ready",exported_endpoint!="ready"}[2m])) * 60 > 10
            unless on (job) tally:cannot_write
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: More than 10 requests per minute fail on {{ $labels.instance }}
          description: Run tally status on the node. tally_errors_total shows the error codes.
          runbook: doc/OPERATIONS.md#tallymanyerrors

      - alert: TallyHighLatency
        expr: |
          histogram_quantile(0.99, rate(tally_request_duration_seconds_bucket{op=~"read|write"}[5m])) > 0.05
            unless on (job) tally:cannot_write
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 {{ $labels.op }} latency of {{ $labels.instance }} exceeds 50 ms
          description: Check the disk, the load and tally logs slow.
          runbook: doc/OPERATIONS.md#tallyhighlatency

      - alert: TallyVeryHighLatency
        expr: |
          histogram_quantile(0.99, rate(tally_request_duration_seconds_bucket{op=~"read|write"}[2m])) > 1
            unless on (job) tally:cannot_write
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The p99 {{ $labels.op }} latency of {{ $labels.instance }} exceeds 1 s
          description: Clients may time out. Run tally status, and check the disk and the load.
          runbook: doc/OPERATIONS.md#tallyveryhighlatency

      - alert: TallyAuthFailures
        expr: rate(tally_auth_failures_total[5m]) * 60 > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} rejects more than 10 API keys per minute
          description: tally logs security shows the addresses of the clients.
          runbook: doc/OPERATIONS.md#tallyauthfailures

  - name: tally-replication
    rules:
      - alert: TallyReplicationLag
        expr: |
          max by (job, name) ((tally_peer_lag_entries > 10000 or tally_peer_lag_seconds > 60)
            * on (job, instance, id) group_left (name) tally_peer_info
            unless on (job, instance, id) tally_peer_up == 0)
            unless on (job) tally:cannot_write
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.name }} lags the leader
          description: It lacks more than 10,000 entries or 60 seconds of writes. Check its disk, load and network.
          runbook: doc/OPERATIONS.md#tallyreplicationlag

      - alert: TallyPeerErrors
        expr: |
          rate(tally_peer_errors_total[2m]) > 0.1
            and on (job, instance, id) tally_peer_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests from {{ $labels.instance }} to member {{ $labels.id }} fail intermittently
          description: Check the network between them for packet loss.
          runbook: doc/OPERATIONS.md#tallypeererrors

      - alert: TallyApplyLag
        expr: |
          (tally_raft_commit_index - tally_fsm_applied_index > 10000
            or tally_staleness_seconds > 60)
            unless on (job) tally:cannot_write
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is slow to apply committed entries
          description: Its local reads are stale. Check its disk and free space.
          runbook: doc/OPERATIONS.md#tallyapplylag

      - alert: TallyApplyErrors
        expr: |
          increase(tally_fsm_apply_errors_total[15m]) > 0
            or increase(tally_state_hash_mismatches_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} had errors while applying the log
          description: Its disk was full, or its state differed from that of another member. Run tally doctor.
          runbook: doc/OPERATIONS.md#tallyapplyerrors

  - name: tally-storage
    rules:
      - alert: TallyStorageFailure
        expr: max by (job, name, kind) (tally_alarm{kind=~"disk_full|store_full|disk_stalled|corrupt|diverged|hash_mismatch|lost_writes|rolled_back|chunk_lost|blob_dir|blob_disk_full|store_deleted"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.name }} has the alarm {{ $labels.kind }}
          description: Writes are refused or data is at risk. tally status shows the cause and the next step.
          runbook: doc/OPERATIONS.md#tallystoragefailure

      - alert: TallyDiskFilling
        expr: tally_disk_used_bytes / (tally_disk_used_bytes + tally_disk_free_bytes) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is more than 80% full
          description: Free space or enlarge the disk. tally compact and tally gc may release some.
          runbook: doc/OPERATIONS.md#tallydiskfilling

      - alert: TallyStoreFilling
        expr: tally_store_data_bytes / tally_store_max_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The store of {{ $labels.instance }} exceeds 80% of max_store_bytes
          description: Delete data, or raise max_store_bytes on every node.
          runbook: doc/OPERATIONS.md#tallystorefilling

      - alert: TallySlowLogWrites
        expr: histogram_quantile(0.99, rate(tally_raft_append_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 log write time of {{ $labels.instance }} exceeds 100 ms
          description: Its disk is slow or shared with another workload.
          runbook: doc/OPERATIONS.md#tallyslowlogwrites

      - alert: TallySlowCommits
        expr: histogram_quantile(0.99, rate(tally_fsm_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 store commit time of {{ $labels.instance }} exceeds 500 ms
          description: Its disk is slow, or the store does not fit into memory.
          runbook: doc/OPERATIONS.md#tallyslowcommits

  - name: tally-resources
    rules:
      # These two must fire before a single tenant has used up its share.
      - alert: TallyConnectionsHigh
        expr: tally_http_connections / tally_http_connections_max > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than half of max_conns
          description: tally debug connections shows the clients. max_conns can be raised with a reload.
          runbook: doc/OPERATIONS.md#tallyconnectionshigh

      - alert: TallyStreamsHigh
        expr: tally_watch_streams / tally_watch_streams_max > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than half of sessions.max_connections
          description: tally debug usage shows the subscriptions of each API key.
          runbook: doc/OPERATIONS.md#tallystreamshigh

      - alert: TallyReadersHigh
        expr: tally_store_readers / tally_store_readers_max > 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 75% of its LMDB readers
          description: Look for dumps, backups and downloads that do not finish.
          runbook: doc/OPERATIONS.md#tallyreadershigh

      - alert: TallyFileDescriptorsHigh
        expr: process_open_fds{job=~"(.*/)?tally.*"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 80% of its file descriptors
          description: Raise LimitNOFILE in the systemd unit.
          runbook: doc/OPERATIONS.md#tallyfiledescriptorshigh

      - alert: TallyHighCPU
        expr: rate(process_cpu_seconds_total{job=~"(.*/)?tally.*"}[5m]) / tally_processors > 0.7
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 70% of its processors
          description: tally top shows the busiest tenants, and tally debug threads the busiest threads.
          runbook: doc/OPERATIONS.md#tallyhighcpu

      - alert: TallyHighMemory
        expr: tally_memory_bytes / tally_memory_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than 80% of its memory
          description: Run tally debug memory and tally debug connections. tally gc releases free memory.
          runbook: doc/OPERATIONS.md#tallyhighmemory

      - alert: TallyCacheFull
        expr: max by (job) (tally_cache_bytes / tally_cache_max_bytes > 0.85)
        for: 15m
        labels: {severity: info}
        annotations:
          summary: The cache of {{ $labels.job }} exceeds 85% of cache.max_bytes
          description: Entries may be evicted before they expire. cache.max_bytes can be raised with a reload.
          runbook: doc/OPERATIONS.md#tallycachefull

      - alert: TallyCertificateExpiring
        expr: (tally_tls_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} expires within 14 days
          description: Run tallyd-setup renew. Clients must trust a certificate of your own first.
          runbook: doc/OPERATIONS.md#tallycertificateexpiring

  - name: tally-backups
    rules:
      - alert: TallyBackupTooOld
        expr: |
          time() - max by (job) (tally_backup_last_success_timestamp_seconds) > 25 * 3600
            and time() - min by (job) (process_start_time_seconds) > 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.job }} has no backup from the last 25 hours
          description: Run tally backup create, and check backup.schedule.
          runbook: doc/OPERATIONS.md#tallybackuptooold

      - alert: TallyBackupFailed
        expr: |
          increase(tally_backup_total{result="failed"}[1h]) > 0
            or increase(tally_backup_verifications_total{result="failed"}[1h]) > 0
            or increase(tally_backup_drills_total{result="failed"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A backup, verification or restore drill failed on {{ $labels.instance }}
          description: journalctl -u tallyd -p err shows the cause.
          runbook: doc/OPERATIONS.md#tallybackupfailed

      - alert: TallyRecoveryAtRisk
        expr: max by (job, name, kind) (tally_alarm{kind=~"backup_lost|backup_corrupt|archive_hole"})
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.name }} has the alarm {{ $labels.kind }}
          description: Some states can no longer be restored. Run tally backup status.
          runbook: doc/OPERATIONS.md#tallyrecoveryatrisk

      - alert: TallyHistoryShort
        expr: max by (job) (tally_alarm{kind="history_window"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Undo reaches back less far than configured
          description: The history has used up its budget. sudo tally status shows the cause and the commands that fix it.
          runbook: doc/OPERATIONS.md#tallyhistoryshort

      - alert: TallyArchiveLag
        expr: |
          (tally_archive_lag_seconds > 60
            or tally_store_revision - (tally_archive_revision > 0) > 10000)
            unless on (job, instance) tally:outdated
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The archive lags node {{ $labels.instance }}
          description: Recent writes could not be restored. Run tally backup status --archive.
          runbook: doc/OPERATIONS.md#tallyarchivelag

      - alert: TallySlowArchiveWrites
        expr: |
          rate(tally_archive_write_duration_seconds_sum[10m])
            / rate(tally_archive_write_duration_seconds_count[10m]) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} takes more than 10 s to write an archive segment
          description: Check the destination and the network.
          runbook: doc/OPERATIONS.md#tallyslowarchivewrites

      - alert: TallyBreakerOpen
        expr: tally_breaker_open == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ or $labels.exported_service $labels.service }} circuit breaker of {{ $labels.instance }} is open
          description: The service is unavailable, or an operator has tripped the breaker. Run tally breaker.
          runbook: doc/OPERATIONS.md#tallybreakeropen

      - alert: TallyMirrorStale
        expr: |
          max by (job, tenant, space, prefix) (tally_mirrors{state=~"stale|failing"}
            unless on (job, instance) tally:outdated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Mirrors of {{ $labels.prefix }} in tenant {{ $labels.tenant }} are not being updated
          description: They have stopped reporting, or report an error. Run tally rollout.
          runbook: doc/OPERATIONS.md#tallymirrorstale

      - alert: TallyRolloutHalted
        expr: |
          max by (job, tenant, space, prefix) (tally_mirrors{state="halted"}
            unless on (job, instance) tally:outdated) > 0
        labels: {severity: warning}
        annotations:
          summary: The rollout of {{ $labels.prefix }} in tenant {{ $labels.tenant }} is halted
          description: A version has failed on a host. Run tally rollout.
          runbook: doc/OPERATIONS.md#tallyrollouthalted
