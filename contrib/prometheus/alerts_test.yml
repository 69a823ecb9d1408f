# Unit tests of alerts.yml, for `promtool test rules`. In each test, the series of
# the job "tally" must raise the alert, and those of "tally-quiet" must not.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: TallyNodeDown
    interval: 1m
    input_series:
      - {series: 'up{job="tally",instance="a"}', values: 0+0x30}
      - {series: 'up{job="tally-quiet",instance="a"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyNodeDown",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyNodeDown",alertstate="firing",severity="critical",job="tally",instance="a"}', value: 1}

  - name: TallyNoLeader
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="no_leader",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="lagging",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyNoLeader",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyNoLeader",alertstate="firing",severity="critical",job="tally",name="db1"}', value: 1}

  - name: TallyMemberUnreachable
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="unreachable",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="lagging",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyMemberUnreachable",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyMemberUnreachable",alertstate="firing",severity="warning",job="tally",name="db1"}', value: 1}

  - name: TallyAlarm
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="clock_skew",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="corrupt",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyAlarm",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyAlarm",alertstate="firing",severity="warning",job="tally",name="db1",kind="clock_skew"}', value: 1}

  - name: TallyFrequentElections
    interval: 1m
    input_series:
      - {series: 'tally_raft_elections_total{job="tally",instance="a"}', values: 0+1x30}
      - {series: 'tally_raft_elections_total{job="tally-quiet",instance="a"}', values: 9+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyFrequentElections",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyFrequentElections",alertstate="firing",severity="warning",job="tally"}', value: 1}

  - name: TallyFrequentRestarts
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="tally",instance="a"}', values: 0+60x30}
      - {series: 'process_start_time_seconds{job="tally-quiet",instance="a"}', values: 9+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyFrequentRestarts",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyFrequentRestarts",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyHighErrorRate
    interval: 1m
    input_series:
      - {series: 'tally_endpoint_errors_total{job="tally",instance="a",code="5xx",endpoint="set"}', values: 0+2x30}
      - {series: 'tally_endpoint_requests_total{job="tally",instance="a",endpoint="set"}', values: 0+1000x30}
      - {series: 'tally_endpoint_errors_total{job="tally-quiet",instance="a",code="5xx",endpoint="ready"}', values: 0+60x30}
      - {series: 'tally_endpoint_errors_total{job="tally-quiet",instance="a",code="4xx",endpoint="set"}', values: 0+60x30}
      - {series: 'tally_endpoint_errors_total{job="tally-quiet",instance="a",code="5xx",endpoint="set"}', values: 0+1x30}
      - {series: 'tally_endpoint_requests_total{job="tally-quiet",instance="a",endpoint="set"}', values: 0+2000x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyHighErrorRate",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyHighErrorRate",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyManyErrors
    interval: 1m
    input_series:
      - {series: 'tally_endpoint_errors_total{job="tally",instance="a",code="5xx",endpoint="set"}', values: 0+11x30}
      - {series: 'tally_endpoint_errors_total{job="tally-quiet",instance="a",code="5xx",endpoint="set"}', values: 0+9x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyManyErrors",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyManyErrors",alertstate="firing",severity="critical",job="tally",instance="a"}', value: 1}

  - name: TallyHighLatency
    interval: 1m
    input_series:
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="read",le="0.05"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="read",le="0.1"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="read",le="+Inf"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="read",le="0.025"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="read",le="0.05"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="read",le="+Inf"}', values: 0+600x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyHighLatency",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyHighLatency",alertstate="firing",severity="warning",job="tally",op="read",instance="a"}', value: 1}

  - name: TallyVeryHighLatency
    interval: 1m
    input_series:
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="1"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="2.5"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="+Inf"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="watch",le="1"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="watch",le="2.5"}', values: 0+600x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally-quiet",instance="a",op="watch",le="+Inf"}', values: 0+600x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyVeryHighLatency",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyVeryHighLatency",alertstate="firing",severity="critical",job="tally",op="write",instance="a"}', value: 1}

  - name: TallyAuthFailures
    interval: 1m
    input_series:
      - {series: 'tally_auth_failures_total{job="tally",instance="a"}', values: 0+11x30}
      - {series: 'tally_auth_failures_total{job="tally-quiet",instance="a"}', values: 0+9x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyAuthFailures",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyAuthFailures",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyReplicationLag
    interval: 1m
    input_series:
      - {series: 'tally_peer_lag_entries{job="tally",instance="a",id="1"}', values: 5+0x30}
      - {series: 'tally_peer_lag_seconds{job="tally",instance="a",id="1"}', values: 61+0x30}
      - {series: 'tally_peer_info{job="tally",instance="a",id="1",name="db1"}', values: 1+0x30}
      - {series: 'tally_peer_lag_entries{job="tally-quiet",instance="a",id="1"}', values: 9000+0x30}
      - {series: 'tally_peer_lag_seconds{job="tally-quiet",instance="a",id="1"}', values: 59+0x30}
      - {series: 'tally_peer_info{job="tally-quiet",instance="a",id="1",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyReplicationLag",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyReplicationLag",alertstate="firing",severity="warning",job="tally",name="db1"}', value: 1}

  - name: TallyPeerErrors
    interval: 1m
    input_series:
      - {series: 'tally_peer_errors_total{job="tally",instance="a",id="1"}', values: 0+10x30}
      - {series: 'tally_peer_up{job="tally",instance="a",id="1"}', values: 1+0x30}
      - {series: 'tally_peer_errors_total{job="tally-quiet",instance="a",id="1"}', values: 0+10x30}
      - {series: 'tally_peer_up{job="tally-quiet",instance="a",id="1"}', values: 0+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyPeerErrors",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyPeerErrors",alertstate="firing",severity="warning",job="tally",id="1",instance="a"}', value: 1}

  - name: TallyApplyLag
    interval: 1m
    input_series:
      - {series: 'tally_raft_commit_index{job="tally",instance="a"}', values: 20000+0x30}
      - {series: 'tally_fsm_applied_index{job="tally",instance="a"}', values: 1+0x30}
      - {series: 'tally_raft_commit_index{job="tally-quiet",instance="a"}', values: 20000+0x30}
      - {series: 'tally_fsm_applied_index{job="tally-quiet",instance="a"}', values: 19000+0x30}
      - {series: 'tally_staleness_seconds{job="tally-quiet",instance="a"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyApplyLag",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyApplyLag",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyApplyErrors
    interval: 1m
    input_series:
      - {series: 'tally_state_hash_mismatches_total{job="tally",instance="a"}', values: 0+1x30}
      - {series: 'tally_state_hash_mismatches_total{job="tally-quiet",instance="a"}', values: 1+0x30}
      - {series: 'tally_fsm_apply_errors_total{job="tally-quiet",instance="a"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyApplyErrors",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyApplyErrors",alertstate="firing",severity="critical",job="tally",instance="a"}', value: 1}

  - name: TallyStorageFailure
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="disk_full",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="audit_overrun",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyStorageFailure",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyStorageFailure",alertstate="firing",severity="critical",job="tally",name="db1",kind="disk_full"}', value: 1}

  - name: TallyDiskFilling
    interval: 1m
    input_series:
      - {series: 'tally_disk_used_bytes{job="tally",instance="a"}', values: 81+0x30}
      - {series: 'tally_disk_free_bytes{job="tally",instance="a"}', values: 19+0x30}
      - {series: 'tally_disk_used_bytes{job="tally-quiet",instance="a"}', values: 79+0x30}
      - {series: 'tally_disk_free_bytes{job="tally-quiet",instance="a"}', values: 21+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyDiskFilling",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyDiskFilling",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyStoreFilling
    interval: 1m
    input_series:
      - {series: 'tally_store_data_bytes{job="tally",instance="a"}', values: 81+0x30}
      - {series: 'tally_store_max_bytes{job="tally",instance="a"}', values: 100+0x30}
      - {series: 'tally_store_data_bytes{job="tally-quiet",instance="a"}', values: 79+0x30}
      - {series: 'tally_store_max_bytes{job="tally-quiet",instance="a"}', values: 100+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyStoreFilling",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyStoreFilling",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallySlowLogWrites
    interval: 1m
    input_series:
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally",instance="a",le="0.1"}', values: 0+0x30}
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally",instance="a",le="0.25"}', values: 0+600x30}
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally",instance="a",le="+Inf"}', values: 0+600x30}
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally-quiet",instance="a",le="0.05"}', values: 0+0x30}
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally-quiet",instance="a",le="0.1"}', values: 0+600x30}
      - {series: 'tally_raft_append_duration_seconds_bucket{job="tally-quiet",instance="a",le="+Inf"}', values: 0+600x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallySlowLogWrites",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallySlowLogWrites",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallySlowCommits
    interval: 1m
    input_series:
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally",instance="a",le="0.5"}', values: 0+0x30}
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally",instance="a",le="1"}', values: 0+600x30}
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally",instance="a",le="+Inf"}', values: 0+600x30}
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally-quiet",instance="a",le="0.25"}', values: 0+0x30}
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally-quiet",instance="a",le="0.5"}', values: 0+600x30}
      - {series: 'tally_fsm_commit_duration_seconds_bucket{job="tally-quiet",instance="a",le="+Inf"}', values: 0+600x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallySlowCommits",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallySlowCommits",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyConnectionsHigh
    interval: 1m
    input_series:
      - {series: 'tally_http_connections{job="tally",instance="a"}', values: 11+0x30}
      - {series: 'tally_http_connections_max{job="tally",instance="a"}', values: 20+0x30}
      - {series: 'tally_http_connections{job="tally-quiet",instance="a"}', values: 10+0x30}
      - {series: 'tally_http_connections_max{job="tally-quiet",instance="a"}', values: 20+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyConnectionsHigh",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyConnectionsHigh",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyStreamsHigh
    interval: 1m
    input_series:
      - {series: 'tally_watch_streams{job="tally",instance="a"}', values: 11+0x30}
      - {series: 'tally_watch_streams_max{job="tally",instance="a"}', values: 20+0x30}
      - {series: 'tally_watch_streams{job="tally-quiet",instance="a"}', values: 10+0x30}
      - {series: 'tally_watch_streams_max{job="tally-quiet",instance="a"}', values: 20+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyStreamsHigh",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyStreamsHigh",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyReadersHigh
    interval: 1m
    input_series:
      - {series: 'tally_store_readers{job="tally",instance="a"}', values: 100+0x30}
      - {series: 'tally_store_readers_max{job="tally",instance="a"}', values: 126+0x30}
      - {series: 'tally_store_readers{job="tally-quiet",instance="a"}', values: 90+0x30}
      - {series: 'tally_store_readers_max{job="tally-quiet",instance="a"}', values: 126+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyReadersHigh",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyReadersHigh",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyFileDescriptorsHigh
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="tally",instance="a"}', values: 900+0x30}
      - {series: 'process_max_fds{job="tally",instance="a"}', values: 1024+0x30}
      - {series: 'process_open_fds{job="tally-quiet",instance="a"}', values: 800+0x30}
      - {series: 'process_max_fds{job="tally-quiet",instance="a"}', values: 1024+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyFileDescriptorsHigh",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyFileDescriptorsHigh",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyHighCPU
    interval: 1m
    input_series:
      - {series: 'process_cpu_seconds_total{job="tally",instance="a"}', values: 0+90x30}
      - {series: 'tally_processors{job="tally",instance="a"}', values: 2+0x30}
      - {series: 'process_cpu_seconds_total{job="tally-quiet",instance="a"}', values: 0+90x30}
      - {series: 'tally_processors{job="tally-quiet",instance="a"}', values: 4+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyHighCPU",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyHighCPU",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyHighMemory
    interval: 1m
    input_series:
      - {series: 'tally_memory_bytes{job="tally",instance="a"}', values: 81+0x30}
      - {series: 'tally_memory_limit_bytes{job="tally",instance="a"}', values: 100+0x30}
      - {series: 'tally_memory_bytes{job="tally-quiet",instance="a"}', values: 79+0x30}
      - {series: 'tally_memory_limit_bytes{job="tally-quiet",instance="a"}', values: 100+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyHighMemory",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyHighMemory",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyCacheFull
    interval: 1m
    input_series:
      - {series: 'tally_cache_bytes{job="tally",instance="a"}', values: 86+0x30}
      - {series: 'tally_cache_max_bytes{job="tally",instance="a"}', values: 100+0x30}
      - {series: 'tally_cache_bytes{job="tally-quiet",instance="a"}', values: 84+0x30}
      - {series: 'tally_cache_max_bytes{job="tally-quiet",instance="a"}', values: 100+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyCacheFull",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyCacheFull",alertstate="firing",severity="info",job="tally"}', value: 1}

  - name: TallyCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'tally_tls_certificate_expiry_timestamp_seconds{job="tally",instance="a"}', values: 1000000+0x30}
      - {series: 'tally_tls_certificate_expiry_timestamp_seconds{job="tally-quiet",instance="a"}', values: 0+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyCertificateExpiring",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyCertificateExpiring",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyBackupTooOld
    interval: 1m
    input_series:
      - {series: 'tally_backup_last_success_timestamp_seconds{job="tally",instance="a"}', values: -90000+0x30}
      - {series: 'process_start_time_seconds{job="tally",instance="a"}', values: -90000+0x30}
      - {series: 'tally_backup_last_success_timestamp_seconds{job="tally-quiet",instance="a"}', values: -80000+0x30}
      - {series: 'process_start_time_seconds{job="tally-quiet",instance="a"}', values: -90000+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyBackupTooOld",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyBackupTooOld",alertstate="firing",severity="critical",job="tally"}', value: 1}

  - name: TallyBackupFailed
    interval: 1m
    input_series:
      - {series: 'tally_backup_drills_total{job="tally",instance="a",result="failed"}', values: 0+1x30}
      - {series: 'tally_backup_total{job="tally-quiet",instance="a",result="ok"}', values: 0+1x30}
      - {series: 'tally_backup_total{job="tally-quiet",instance="a",result="failed"}', values: 3+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyBackupFailed",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyBackupFailed",alertstate="firing",severity="warning",job="tally",result="failed",instance="a"}', value: 1}

  - name: TallyRecoveryAtRisk
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="backup_lost",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="clock_skew",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyRecoveryAtRisk",alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyRecoveryAtRisk",alertstate="firing",severity="critical",job="tally",name="db1",kind="backup_lost"}', value: 1}

  - name: TallyHistoryShort
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="history_window",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally-quiet",instance="a",kind="clock_skew",name="db1"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyHistoryShort",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyHistoryShort",alertstate="firing",severity="warning",job="tally"}', value: 1}

  - name: TallyArchiveLag
    interval: 1m
    input_series:
      - {series: 'tally_store_revision{job="tally",instance="a"}', values: 20000+0x30}
      - {series: 'tally_archive_revision{job="tally",instance="a"}', values: 1+0x30}
      - {series: 'tally_store_revision{job="tally-quiet",instance="a"}', values: 20000+0x30}
      - {series: 'tally_archive_revision{job="tally-quiet",instance="a"}', values: 0+0x30}
      - {series: 'tally_archive_lag_seconds{job="tally-quiet",instance="a"}', values: 0+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyArchiveLag",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyArchiveLag",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallySlowArchiveWrites
    interval: 1m
    input_series:
      - {series: 'tally_archive_write_duration_seconds_sum{job="tally",instance="a"}', values: 0+44x30}
      - {series: 'tally_archive_write_duration_seconds_count{job="tally",instance="a"}', values: 0+4x30}
      - {series: 'tally_archive_write_duration_seconds_sum{job="tally-quiet",instance="a"}', values: 0+36x30}
      - {series: 'tally_archive_write_duration_seconds_count{job="tally-quiet",instance="a"}', values: 0+4x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallySlowArchiveWrites",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallySlowArchiveWrites",alertstate="firing",severity="warning",job="tally",instance="a"}', value: 1}

  - name: TallyBreakerOpen
    interval: 1m
    input_series:
      - {series: 'tally_breaker_open{job="tally",instance="a",service="s3"}', values: 1+0x30}
      - {series: 'tally_breaker_open{job="tally-quiet",instance="a",service="s3"}', values: 0+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyBreakerOpen",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyBreakerOpen",alertstate="firing",severity="warning",job="tally",service="s3",instance="a"}', value: 1}

  - name: TallyMirrorStale
    interval: 1m
    input_series:
      - {series: 'tally_mirrors{job="tally",instance="a",tenant="t",space="keys",prefix="web/",state="stale"}', values: 1+0x30}
      - {series: 'tally_mirrors{job="tally-quiet",instance="a",tenant="t",space="keys",prefix="web/",state="current"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyMirrorStale",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyMirrorStale",alertstate="firing",severity="warning",job="tally",tenant="t",space="keys",prefix="web/"}', value: 1}

  - name: TallyRolloutHalted
    interval: 1m
    input_series:
      - {series: 'tally_mirrors{job="tally",instance="a",tenant="t",space="keys",prefix="web/",state="halted"}', values: 1+0x30}
      - {series: 'tally_mirrors{job="tally-quiet",instance="a",tenant="t",space="keys",prefix="web/",state="current"}', values: 1+0x30}
    promql_expr_test:
      - expr: ALERTS{alertname="TallyRolloutHalted",alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="TallyRolloutHalted",alertstate="firing",severity="warning",job="tally",tenant="t",space="keys",prefix="web/"}', value: 1}

  # Whole incidents, as tests/ship/site.sh shows them, with all the alerts of each.
  - name: a failover
    interval: 1m
    input_series:
      - {series: 'tally_endpoint_errors_total{job="tally",instance="a",code="5xx",endpoint="set"}', values: 0+0x5 90+0x25}
      - {series: 'tally_endpoint_requests_total{job="tally",instance="a",endpoint="set"}', values: 0+100x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="1"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="2.5"}', values: 0+0x5 90+0x25}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="+Inf"}', values: 0+0x5 90+0x25}
    promql_expr_test:
      - expr: group by (alertname, name) (count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 25m
        exp_samples: []

  - name: a dead node
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="b",kind="unreachable",name="db1"}', values: 1+0x30}
      - {series: 'tally_peer_lag_seconds{job="tally",instance="b",id="1"}', values: 0+60x30}
      - {series: 'tally_peer_info{job="tally",instance="b",id="1",name="db1"}', values: 1+0x30}
      - {series: 'tally_peer_up{job="tally",instance="b",id="1"}', values: 0+0x30}
    promql_expr_test:
      - expr: group by (alertname, name) (count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TallyMemberUnreachable",name="db1"}', value: 1}

  - name: a node that is cut off
    interval: 1m
    input_series:
      - {series: 'tally_alarm{job="tally",instance="a",kind="no_leader",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally",instance="a",kind="unreachable",name="db2"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally",instance="b",kind="unreachable",name="db1"}', values: 1+0x30}
      - {series: 'tally_staleness_seconds{job="tally",instance="a"}', values: 15+60x30}
      - {series: 'tally_alarm{job="tally",instance="a",kind="keys_refused",name="db1"}', values: 1+0x30}
      - {series: 'tally_mirrors{job="tally",instance="a",prefix="web/",state="stale"}', values: 2+0x30}
      - {series: 'tally_peer_lag_seconds{job="tally",instance="b",id="1"}', values: 0+60x30}
      - {series: 'tally_peer_info{job="tally",instance="b",id="1",name="db1"}', values: 1+0x30}
      - {series: 'tally_peer_up{job="tally",instance="b",id="1"}', values: 0+0x30}
      - {series: 'tally_endpoint_errors_total{job="tally",instance="a",code="5xx",endpoint="set"}', values: 0+20x30}
      - {series: 'tally_endpoint_requests_total{job="tally",instance="a",endpoint="set"}', values: 0+100x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="1"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="2.5"}', values: 0+20x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="+Inf"}', values: 0+20x30}
    promql_expr_test:
      - expr: group by (alertname, name) (count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TallyNoLeader",name="db1"}', value: 1}
          - {labels: '{alertname="TallyMemberUnreachable",name="db1"}', value: 1}

  - name: a full disk
    interval: 1m
    input_series:
      - {series: 'tally_archive_lag_seconds{job="tally",instance="a"}', values: 15+60x30}
      - {series: 'tally_alarm{job="tally",instance="a",kind="disk_full",name="db1"}', values: 1+0x30}
      - {series: 'tally_alarm{job="tally",instance="a",kind="lagging",name="db1"}', values: 1+0x30}
      - {series: 'tally_staleness_seconds{job="tally",instance="a"}', values: 15+60x30}
      - {series: 'tally_alarm{job="tally",instance="a",kind="keys_refused",name="db1"}', values: 1+0x30}
      - {series: 'tally_mirrors{job="tally",instance="a",prefix="web/",state="stale"}', values: 2+0x30}
      - {series: 'tally_peer_lag_seconds{job="tally",instance="b",id="1"}', values: 0+60x30}
      - {series: 'tally_peer_info{job="tally",instance="b",id="1",name="db1"}', values: 1+0x30}
      - {series: 'tally_peer_up{job="tally",instance="b",id="1"}', values: 1+0x30}
      - {series: 'tally_endpoint_errors_total{job="tally",instance="a",code="5xx",endpoint="set"}', values: 0+20x30}
      - {series: 'tally_endpoint_requests_total{job="tally",instance="a",endpoint="set"}', values: 0+100x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="1"}', values: 0+0x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="2.5"}', values: 0+20x30}
      - {series: 'tally_request_duration_seconds_bucket{job="tally",instance="a",op="write",le="+Inf"}', values: 0+20x30}
    promql_expr_test:
      - expr: group by (alertname, name) (count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TallyStorageFailure",name="db1"}', value: 1}
