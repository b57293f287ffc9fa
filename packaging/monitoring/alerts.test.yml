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
      - { series: 'kontiki_wal_fsync_seconds{job="kontiki",quantile="0.99"}', values: 0.5x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiSlowDisk"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_raft_peer_lag_entries{job="kontiki"}', values: 20000x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
      - expr: count(ALERTS{alertstate="firing", alertname="KontikiFollowerBehind"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'kontiki_raft_term{job="kontiki"}', values: 1+10x20 }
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
      - { series: 'kontiki_zones_missing{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_disk_full{job="kontiki"}', values: 0x30 }
      - { series: 'kontiki_wal_fsync_seconds{job="kontiki",quantile="0.99"}', values: 0.005x30 }
      - { series: 'kontiki_raft_peer_lag_entries{job="kontiki"}', values: 3x30 }
      - { series: 'kontiki_raft_term{job="kontiki"}', values: 40x30 }
      - { series: 'kontiki_clock_ahead_seconds{job="kontiki"}', values: 0.002x30 }
      - { series: 'kontiki_certificate_ends_seconds{job="kontiki"}', values: 31536000x30 }
      - { series: 'kontiki_feature_level{job="kontiki"}', values: 3x30 }
      - { series: 'kontiki_feature_level_supported{job="kontiki"}', values: 3x30 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
