# promtool test rules alerts.test.yml
#
# Each alert stays silent until its condition has lasted long enough, then fires. A healthy node
# raises none.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki",instance="a"}', values: 0x20 }
      - { series: 'up{job="kontiki",instance="b"}', values: 1x4 0x15 }
      - { series: 'up{job="kontiki",instance="c"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiNodeDown"})
        eval_time: 2m
        exp_samples: [{ labels: "{}", value: 1 }]
      - expr: ALERTS{alertstate="firing", alertname="KontikiMajorityDown"}
        eval_time: 5m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiMajorityDown"})
        eval_time: 6m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_slots_unavailable{job="kontiki"}', values: 5461x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiSlotsUnavailable"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_problems{job="kontiki",kind="lost_data",severity="failure"}', values: 1x20 }
      - { series: 'kontiki_problems{job="kontiki",kind="trouble",severity="warning"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiNodeLostData"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 1 }]
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiNodeTrouble"})
        eval_time: 15m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_peers_relayed{job="kontiki"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiLinkDown"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_replica_diverged{job="kontiki",group="2"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiReplicaDiverged"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_archive_lag_seconds{job="kontiki",instance="a"}', values: 2+60x20 }
      - { series: 'kontiki_archive_lag_seconds{job="kontiki",instance="b"}', values: 2+60x20 }
      - { series: 'kontiki_archive_lag_seconds{job="kontiki",instance="c"}', values: 5x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiArchiveLagging"})
        eval_time: 2m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_zones_missing{job="kontiki"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiZonesMissing"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_groups_under_replicated{job="kontiki"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiUnderReplicated"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_disk_full{job="kontiki"}', values: 1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiDiskFull"})
        eval_time: 1m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_disk_free_bytes{job="kontiki"}', values: 1050x20 }
      - { series: 'kontiki_disk_size_bytes{job="kontiki"}', values: 10000x20 }
      - { series: 'kontiki_disk_reserve_bytes{job="kontiki"}', values: 100x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiDiskLow"})
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_disk_free_bytes{job="kontiki"}', values: 4000-20x30 }
      - { series: 'kontiki_disk_size_bytes{job="kontiki"}', values: 10000x30 }
      - { series: 'kontiki_disk_reserve_bytes{job="kontiki"}', values: 100x30 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiDiskFillingUp"})
        eval_time: 16m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_disk_free_bytes{job="kontiki"}', values: 4000x70 }
      - { series: 'kontiki_engine_disk_bytes{job="kontiki"}', values: 5000x70 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiNoRoomToCompact"})
        eval_time: 60m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'process_resident_memory_bytes{job="kontiki"}', values: 950x20 }
      - { series: 'kontiki_memory_limit_bytes{job="kontiki"}', values: 1000x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiMemoryHigh"})
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'process_open_fds{job="kontiki"}', values: 900x20 }
      - { series: 'process_max_fds{job="kontiki"}', values: 1024x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiOpenFilesHigh"})
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_wal_fsync_seconds{job="kontiki",quantile="0.99"}', values: 0.5x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiSlowDisk"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_group_peer_lag_entries{job="kontiki",group="2"}', values: 20000x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiFollowerBehind"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_group_term{job="kontiki",group="2"}', values: 1+10x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiFrequentElections"})
        eval_time: 6m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_clock_ahead_seconds{job="kontiki"}', values: -3x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiClockSkew"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_certificate_ends_seconds{job="kontiki"}', values: 86400x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiCertificateExpiring"})
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_feature_level{job="kontiki"}', values: 1x1450 }
      - { series: 'kontiki_feature_level_supported{job="kontiki"}', values: 3x1450 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1439m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiUpgradeIncomplete"})
        eval_time: 1440m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki"}', values: 1x30 }
      - { series: 'kontiki_slots_unavailable{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_groups_under_replicated{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_replica_diverged{job="kontiki",group="2"}', values: 0x30 }
      - { series: 'kontiki_zones_missing{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_archive_lag_seconds{job="kontiki"}', values: 6x30 }
      - { series: 'kontiki_disk_full{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_disk_free_bytes{job="kontiki"}', values: 4000-1x30 }
      - { series: 'kontiki_disk_size_bytes{job="kontiki"}', values: 10000x30 }
      - { series: 'kontiki_disk_reserve_bytes{job="kontiki"}', values: 100x30 }
      - { series: 'kontiki_engine_disk_bytes{job="kontiki"}', values: 3000x30 }
      - { series: 'process_resident_memory_bytes{job="kontiki"}', values: 600x30 }
      - { series: 'kontiki_memory_limit_bytes{job="kontiki"}', values: 1000x30 }
      - { series: 'process_open_fds{job="kontiki"}', values: 100x30 }
      - { series: 'process_max_fds{job="kontiki"}', values: 1024x30 }
      - { series: 'kontiki_wal_fsync_seconds{job="kontiki",quantile="0.99"}', values: 0.005x30 }
      - { series: 'kontiki_group_peer_lag_entries{job="kontiki",group="2"}', values: 3x30 }
      - { series: 'kontiki_group_term{job="kontiki",group="2"}', values: 40x30 }
      - { series: 'kontiki_clock_ahead_seconds{job="kontiki"}', values: 0.002x30 }
      - { series: 'kontiki_certificate_ends_seconds{job="kontiki"}', values: 31536000x30 }
      - { series: 'kontiki_feature_level{job="kontiki"}', values: 3x30 }
      - { series: 'kontiki_feature_level_supported{job="kontiki"}', values: 3x30 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
