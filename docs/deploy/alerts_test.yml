# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: a killed node raises one alert
    interval: 30s
    input_series:
      - { series: 'up{job="swimring", instance="a"}', values: "1x40" }
      - { series: 'up{job="swimring", instance="b"}', values: "1x40" }
      - { series: 'up{job="swimring", instance="c"}', values: "1x9 0x30" }
      - { series: 'swimring_members{job="swimring", instance="a", state="alive"}', values: "3x9 2x30" }
      - { series: 'swimring_members{job="swimring", instance="b", state="alive"}', values: "3x9 2x30" }
      - { series: 'swimring_members{job="swimring", instance="c", state="alive"}', values: "3x9 stale" }
      - { series: 'swimring_members{job="swimring", instance="a", state="suspect"}', values: "0x40" }
      - { series: 'swimring_members{job="swimring", instance="b", state="suspect"}', values: "0x40" }
      - { series: 'swimring_members{job="swimring", instance="c", state="suspect"}', values: "0x9 stale" }
      # Some calls that were under way fail.
      - { series: 'swimring_calls_total{job="swimring", instance="a", outcome="ok", reason=""}', values: "0+3000x40" }
      - { series: 'swimring_calls_total{job="swimring", instance="a", outcome="unknown", reason=""}', values: "0x9 200x30" }
      - { series: 'swimring_connections_silent_total{job="swimring", instance="a"}', values: "0x9 1x30" }
      - { series: 'swimring_dials_failed_total{job="swimring", instance="a", class="gossip", reason="silent"}', values: "0x9 1+2x30" }
      - { series: 'swimring_entries_pending{job="swimring", instance="a", what="copy"}', values: "0x9 3000 0x30" }
    alert_rule_test:
      - { eval_time: 5m, alertname: SwimringNodeDown }
      - eval_time: 7m
        alertname: SwimringNodeDown
        exp_alerts:
          - exp_labels: { job: swimring, instance: c, severity: warning }
            exp_annotations:
              summary: "The Swimring node at c does not answer."
              runbook: "Run `swimring status` on another node. Start the node if its process has ended, or replace it if its machine is lost. See docs/runbook.md#dead"
      - { eval_time: 7m, alertname: SwimringClusterSplit }
      - { eval_time: 15m, alertname: SwimringClusterSplit }
      - { eval_time: 7m, alertname: SwimringCallsFail }
      - { eval_time: 11m, alertname: SwimringCallsFail }
      - { eval_time: 7m, alertname: SwimringPeerSilent }
      - { eval_time: 15m, alertname: SwimringPortBlocked }
      - { eval_time: 11m, alertname: SwimringCopiesMissing }

  - name: two halves of a split count the same number of members
    interval: 30s
    input_series:
      - { series: 'swimring_members{job="swimring", instance="a", state="alive"}', values: "4x9 2x30" }
      - { series: 'swimring_members{job="swimring", instance="b", state="alive"}', values: "4x9 2x30" }
      - { series: 'swimring_members{job="swimring", instance="c", state="alive"}', values: "4x9 2x30" }
      - { series: 'swimring_members{job="swimring", instance="d", state="alive"}', values: "4x9 2x30" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="SwimringClusterSplit", alertstate="firing"}', eval_time: 5m }
      - expr: 'ALERTS{alertname="SwimringClusterSplit", alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - labels: 'ALERTS{alertname="SwimringClusterSplit", alertstate="firing", job="swimring", severity="critical"}'
            value: 1

  - name: calls that keep failing or are slow
    interval: 30s
    input_series:
      - { series: 'swimring_calls_total{job="swimring", instance="a", outcome="ok", reason=""}', values: "0+100x60" }
      - { series: 'swimring_calls_total{job="swimring", instance="a", outcome="not_executed", reason="overloaded"}', values: "0+2x60" }
      - { series: 'swimring_calls_total{job="swimring", instance="b", outcome="ok", reason=""}', values: "0+1000x60" }
      - { series: 'swimring_calls_total{job="swimring", instance="b", outcome="unknown", reason=""}', values: "0+2x60" }
      - { series: 'swimring_call_seconds_bucket{job="swimring", instance="a", service="kv", le="0.1"}', values: "0+90x60" }
      - { series: 'swimring_call_seconds_bucket{job="swimring", instance="a", service="kv", le="1"}', values: "0+100x60" }
      - { series: 'swimring_call_seconds_bucket{job="swimring", instance="a", service="kv", le="+Inf"}', values: "0+100x60" }
      # Services of the application may take as long as they like.
      - { series: 'swimring_call_seconds_bucket{job="swimring", instance="b", service="report", le="1"}', values: "0x60" }
      - { series: 'swimring_call_seconds_bucket{job="swimring", instance="b", service="report", le="+Inf"}', values: "0+100x60" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="SwimringCallsFail", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringCallsSlow", instance="a"}', value: 1 }

  - name: what goes wrong between two nodes
    interval: 30s
    input_series:
      - { series: 'swimring_dials_failed_total{job="swimring", instance="a", class="calls", reason="silent"}', values: "0+1x60" }
      - { series: 'swimring_handshakes_refused_total{job="swimring", instance="a", class="gossip", reason="certificate"}', values: "0x20 1x40" }
      # Connections that end during the handshake are usual.
      - { series: 'swimring_handshakes_refused_total{job="swimring", instance="b", class="gossip", reason="connection"}', values: "0+1x60" }
      - { series: 'swimring_connections_silent_total{job="swimring", instance="a"}', values: "0x20 1x5 2x5 3x5 4x25" }
      - { series: 'swimring_sockets_failed_total{job="swimring", instance="a", class="gossip"}', values: "0x20 1x40" }
    promql_expr_test:
      - expr: 'count by (alertname, instance, reason) (ALERTS{alertstate="firing"})'
        eval_time: 9m
      - expr: 'count by (alertname, instance, reason) (ALERTS{alertstate="firing"})'
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="SwimringPortBlocked", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringPeerRefused", instance="a", reason="certificate"}', value: 1 }
          - { labels: '{alertname="SwimringSocketFailed", instance="a"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertname="SwimringPeerSilent", alertstate="firing"})'
        eval_time: 22m
        exp_samples:
          - { labels: '{alertname="SwimringPeerSilent"}', value: 1 }

  - name: the setup of a node
    interval: 30s
    input_series:
      - { series: 'swimring_findings_total{job="swimring", instance="a", kind="identity_unusable"}', values: "_x10 1+1x50" }
      # At the first start in Kubernetes, the names of the seeds do not exist yet.
      - { series: 'swimring_findings_total{job="swimring", instance="b", kind="seed_unknown"}', values: "3 6 6x58" }
      # Expires 7 days and 10 minutes after the start of the test.
      - { series: 'swimring_certificate_expiration_timestamp_seconds{job="swimring", instance="a"}', values: "605400x60" }
      - { series: 'swimring_certificate_expiration_timestamp_seconds{job="swimring", instance="b"}', values: "31536000x60" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 9m }
      - expr: 'count by (alertname, instance, kind) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="SwimringSetupFaulty", instance="a", kind="identity_unusable"}', value: 1 }
          - { labels: '{alertname="SwimringCertificateExpires", instance="a"}', value: 1 }

  - name: values
    interval: 30s
    input_series:
      # At a, copies are made again now and then. At b, they are missing.
      - { series: 'swimring_entries_pending{job="swimring", instance="a", what="copy"}', values: "0 900 0 0 2000 0 0 900 0 0 2000 0 0 900 0 0 2000 0 0 900 0 0 2000 0 0 900 0 0 2000 0" }
      - { series: 'swimring_entries_pending{job="swimring", instance="b", what="copy"}', values: "4096x30" }
      - { series: 'swimring_entry_bytes{job="swimring", instance="a"}', values: "900000000x30" }
      - { series: 'swimring_entry_bytes{job="swimring", instance="b"}', values: "1000000000x30" }
      - { series: 'swimring_entry_bytes_limit{job="swimring", instance="a"}', values: "1073741824x30" }
      - { series: 'swimring_entry_bytes_limit{job="swimring", instance="b"}', values: "1073741824x30" }
      - { series: 'swimring_entries{job="swimring", instance="a"}', values: "100000x30" }
      - { series: 'swimring_entries{job="swimring", instance="b"}', values: "100000x30" }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="SwimringCopiesMissing", instance="b"}', value: 1 }
          - { labels: '{alertname="SwimringStoreFull", instance="b"}', value: 1 }

  - name: stores without room for a restart raise one alert, and a restart or a cache raises none
    interval: 1m
    input_series:
      - { series: 'swimring_failover_fill_ratio{job="full", instance="a"}', values: "1.125x20" }
      - { series: 'swimring_failover_fill_ratio{job="full", instance="b"}', values: "1.125x20" }
      - { series: 'swimring_failover_fill_ratio{job="restarting", instance="c"}', values: "0.8x10 1.2x10" }
      - { series: 'swimring_failover_fill_ratio{job="cache", instance="d"}', values: "0x20" }
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="SwimringNoReserve", job="full"}', value: 1 }

  - name: a command of a Redis client that is missing
    interval: 1m
    input_series:
      - { series: 'swimring_redis_refused_total{job="swimring", instance="a", command="BLPOP"}', values: "_x10 1x200" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 9m }
      - expr: 'count by (alertname, command) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="SwimringRedisCommandMissing", command="BLPOP"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 100m }

  - name: files that are set aside, until the operator removes them
    interval: 1m
    input_series:
      - { series: 'swimring_set_aside_bytes{job="swimring", instance="a"}', values: "0 0 4096 4096 0 0" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 1m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SwimringFilesSetAside", instance="a"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 5m }

  - name: a disk that stays behind
    interval: 30s
    input_series:
      # At a, the disk is slow for a moment. At b, it is full for five minutes.
      - { series: 'swimring_unsaved_seconds{job="swimring", instance="a"}', values: "0 0 15 45 0x20" }
      - { series: 'swimring_unsaved_seconds{job="swimring", instance="b"}', values: "0+30x10 0x13" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 90s
        exp_samples:
          - { labels: '{alertname="SwimringValuesNotSaved", instance="b"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m }

  - name: a disk that stays slow
    interval: 30s
    input_series:
      # At a, the disk is slow for a minute. At b, it is slow for five minutes.
      - { series: 'swimring_disk_write_seconds{job="swimring", instance="a", directory="state"}', values: "0 2 2 0x20" }
      - { series: 'swimring_disk_write_seconds{job="swimring", instance="b", directory="values"}', values: "0.9x10 0x13" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SwimringSlowDisk", instance="b"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m }

  - name: an application that stays ill
    interval: 30s
    input_series:
      # At a, it restarts. At b, it is ill for ten minutes.
      - { series: 'swimring_app_well{job="swimring", instance="a"}', values: "1x3 0x3 1x30" }
      - { series: 'swimring_app_well{job="swimring", instance="b"}', values: "1x3 0x19 1x14" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 210s }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="SwimringAppIll", instance="b"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 13m }

  - name: requests at the front door that keep failing
    interval: 30s
    input_series:
      # At a, no instance takes some requests, among many bad ones. At b, some get no answer.
      - { series: 'swimring_front_requests_total{job="swimring", instance="a", outcome="answered"}', values: "0+100x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="a", outcome="refused"}', values: "0+1000x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="a", outcome="not_executed"}', values: "0+2x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="b", outcome="answered"}', values: "0+100x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="b", outcome="unknown"}', values: "0+2x40" }
      # At c, clients send bad requests, and an instance crashes once. At d, there are no requests.
      - { series: 'swimring_front_requests_total{job="swimring", instance="c", outcome="answered"}', values: "0+100x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="c", outcome="refused"}', values: "0+100x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="c", outcome="unknown"}', values: "0x9 200x30" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="d", outcome="answered"}', values: "0x40" }
      - { series: 'swimring_front_requests_total{job="swimring", instance="d", outcome="unknown"}', values: "0x40" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 4m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="SwimringRequestsFail", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringRequestsFail", instance="b"}', value: 1 }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="SwimringRequestsFail", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringRequestsFail", instance="b"}', value: 1 }

  - name: a node is cut off for five minutes, and another one for a moment
    interval: 30s
    input_series:
      - { series: 'swimring_gap_members{job="swimring", instance="a"}', values: "0x3 2x9 0x30" }
      - { series: 'swimring_has_majority{job="swimring", instance="a"}', values: "1x3 0x9 1x30" }
      - { series: 'swimring_gap_members{job="swimring", instance="b"}', values: "0x3 2 0x39" }
      - { series: 'swimring_has_majority{job="swimring", instance="b"}', values: "1x3 0 1x39" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="SwimringValuesMissing", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringNoMajority", instance="a"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 8m }

  - name: a member runs without the majority rule for a quarter of an hour
    interval: 1m
    input_series:
      - { series: 'swimring_linearizable{job="swimring", instance="a"}', values: "1 0x14 1x10" }
      - { series: 'swimring_linearizable{job="swimring", instance="b"}', values: "1 0x14 1x10" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 4m }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="SwimringNotLinearizable"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 20m }

  - name: a gap that ends without its values
    interval: 1m
    input_series:
      - { series: 'swimring_value_losses_total{job="swimring", instance="a"}', values: "0x69 1x80" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 5m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 72m
        exp_samples:
          - { labels: '{alertname="SwimringValuesLost", instance="a"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 140m }

  - name: a member that serves nothing
    interval: 1m
    input_series:
      - { series: 'swimring_impaired_members{job="swimring", instance="a"}', values: "0x5 1x5" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 5m }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="SwimringMemberImpaired"}', value: 1 }

  - name: writes that lose in a merge
    interval: 1m
    input_series:
      # At a, the counter rises. At b, it begins with its first losses. At c, nothing is lost.
      - { series: 'swimring_lost_writes_total{job="swimring", instance="a"}', values: "0x69 3x80" }
      - { series: 'swimring_lost_writes_total{job="swimring", instance="b"}', values: "_x70 3x80" }
      - { series: 'swimring_lost_writes_total{job="swimring", instance="c"}', values: "0x150" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 5m }
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 72m
        exp_samples:
          - { labels: '{alertname="SwimringWritesLost", instance="a"}', value: 1 }
          - { labels: '{alertname="SwimringWritesLost", instance="b"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 140m }

  - name: each trouble of a job raises one alert, for as long as it lasts
    interval: 1m
    input_series:
      - { series: 'swimring_job_trouble{job="swimring", instance="a", work="backup", trouble="unoffered"}', values: "0x5 1x60 0x5" }
      - { series: 'swimring_job_trouble{job="swimring", instance="a", work="backup", trouble="hanging"}', values: "0x5 1x60 0x5" }
      - { series: 'swimring_job_trouble{job="swimring", instance="a", work="backup", trouble="late"}', values: "0x5 1x60 0x5" }
      - { series: 'swimring_job_trouble{job="swimring", instance="a", work="backup", trouble="failed"}', values: "0x5 1x60 0x5" }
      - { series: 'swimring_job_trouble{job="swimring", instance="b", work="backup", trouble="failed"}', values: "0x5 1x60 0x5" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 5m }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="SwimringJobUnoffered"}', value: 1 }
          - { labels: '{alertname="SwimringJobHanging"}', value: 1 }
          - { labels: '{alertname="SwimringJobLate"}', value: 1 }
          - { labels: '{alertname="SwimringJobFailed"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 70m }

  - name: only a member that stands out is named as slow
    interval: 30s
    input_series:
      - { series: 'swimring_peer_wait_ratio{job="swimring", instance="a", member="c"}', values: "0x5 1.4x10 0.7x10" }
      - { series: 'swimring_peer_wait_ratio{job="swimring", instance="b", member="c"}', values: "0x5 1.4x10 0.7x10" }
      - { series: 'swimring_peer_wait_ratio{job="swimring", instance="c", member="a"}', values: "0x5 0.8x10 1.4x10" }
      - { series: 'swimring_peer_wait_ratio{job="swimring", instance="c", member="b"}', values: "0x5 0.8x10 1.4x10" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 2m }
      - expr: 'count by (alertname, member) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="SwimringSlowMember", member="c"}', value: 1 }
      - { expr: 'ALERTS', eval_time: 10m }
