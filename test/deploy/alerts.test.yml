# Tests for each alert what makes it fire, and what nearly does. Run them with promtool test rules.
rule_files:
  - ../../deploy/prometheus/starling.rules.yml
evaluation_interval: 15s

tests:
  - name: StarlingTargetDown
    interval: 15s
    input_series:
      - series: up{job="c", instance="a"}
        values: 1x19 0x40
      - series: starling_build_info{job="c", instance="a", version="1"}
        values: 1x19 _x40
      # The agent restarts within a minute.
      - series: up{job="c", instance="b"}
        values: 1x19 0x4 1x40
      # This is another program's target.
      - series: up{job="other", instance="a"}
        values: 0x60
    alert_rule_test:
      - alertname: StarlingTargetDown
        eval_time: 7m
        exp_alerts: []
      - alertname: StarlingTargetDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: c, instance: a, severity: critical }
            exp_annotations: { summary: "The agent at a does not answer Prometheus." }

  - name: StarlingNotReady
    interval: 15s
    input_series:
      - series: starling_ready{job="c", instance="a"}
        values: 0x60
      # The agent waits half a minute for its seeds.
      - series: starling_ready{job="c", instance="b"}
        values: 0x4 1x60
    alert_rule_test:
      - alertname: StarlingNotReady
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingNotReady
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: c, instance: a, severity: critical }
            exp_annotations:
              {
                summary: "a has not been ready since its start: it has no confirmed subnet, or not all routes.",
              }

  - name: StarlingNotConverged
    interval: 15s
    input_series:
      - series: starling_converged_parts{job="c", instance="a", part="kernel"}
        values: 0x60
      - series: starling_converged_parts{job="c", instance="a", part="claimed"}
        values: 1x60
      # During a rollout, other nodes change again and again.
      - series: starling_converged_parts{job="c", instance="b", part="digests"}
        values: 0 0 0 1 0 0 0 0 1 0 0 1 0 0 0 0 1 0 0 0 1 0 0 0 1 1 1
    alert_rule_test:
      - alertname: StarlingNotConverged
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingNotConverged
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: c, instance: a, part: kernel, severity: warning }
            exp_annotations: { summary: "a has not converged (kernel)." }

  - name: StarlingSplit and StarlingDigestsDiffer
    interval: 15s
    input_series:
      - series: starling_digest{job="halves", instance="a"}
        values: 7x10 104640637738302x90
      - series: starling_digest{job="halves", instance="b"}
        values: 7x10 104640637738303x90
      # During a rollout, one node sees each change first.
      - series: starling_digest{job="rollout", instance="a"}
        values: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 20x90
      - series: starling_digest{job="rollout", instance="b"}
        values: 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20x90
      # The difference never ends.
      - series: starling_digest{job="restless", instance="a"}
        values: 1+1x100
      - series: starling_digest{job="restless", instance="b"}
        values: 0+1x100
      # The alert must not compare two clusters.
      - series: starling_digest{job="one", instance="a"}
        values: 5x100
    alert_rule_test:
      - alertname: StarlingSplit
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingSplit
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: halves, severity: critical }
            exp_annotations:
              { summary: "Nodes of halves have different records, and do not exchange them." }
      - alertname: StarlingDigestsDiffer
        eval_time: 5m
        exp_alerts: []
      - alertname: StarlingDigestsDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: halves, severity: warning }
            exp_annotations: { summary: "Nodes of halves have not agreed for a while." }
          - exp_labels: { job: restless, severity: warning }
            exp_annotations: { summary: "Nodes of restless have not agreed for a while." }

  - name: StarlingNodesDown
    interval: 15s
    input_series:
      - series: starling_nodes{job="c", instance="a", liveness="host-down"}
        values: 1x60
      - series: starling_nodes{job="c", instance="b", liveness="host-down"}
        values: 0x60
      # The agent restarts.
      - series: starling_nodes{job="c", instance="b", liveness="agent-down"}
        values: 0 1 1 1 0x60
      - series: starling_nodes{job="c", instance="b", liveness="suspect"}
        values: 1x60
    alert_rule_test:
      - alertname: StarlingNodesDown
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingNodesDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: c, liveness: host-down, severity: warning }
            exp_annotations: { summary: "1 nodes of c are host-down." }

  - name: StarlingPoolNearlyFull
    interval: 15s
    input_series:
      - series: starling_pool_subnets_capacity{job="c", instance="a", family="ipv4"}
        values: 1024x100
      - series: starling_pool_subnets{job="c", instance="a", family="ipv4", state="free"}
        values: 103x20 102x80
      - series: starling_pool_subnets_capacity{job="c", instance="a", family="ipv6"}
        values: 65536x100
      - series: starling_pool_subnets{job="c", instance="a", family="ipv6", state="free"}
        values: 65000x100
    alert_rule_test:
      - alertname: StarlingPoolNearlyFull
        eval_time: 15m
        exp_alerts: []
      - alertname: StarlingPoolNearlyFull
        eval_time: 22m
        exp_alerts:
          - exp_labels: { job: c, family: ipv4, severity: warning }
            exp_annotations: { summary: "90.04% of the ipv4 pool of c is taken." }

  - name: problems that stand
    interval: 15s
    input_series:
      - series: starling_problems{job="c", instance="a", code="pool-full", level="warn"}
        values: _x20 1x20
      - series: starling_problems{job="c", instance="b", code="subnet-exhausted", level="warn"}
        values: _x20 1x20
      # A burst that ends by itself.
      - series: starling_problems{job="c", instance="c", code="subnet-exhausted", level="warn"}
        values: _x20 1 1 stale _x20
      - series: starling_problems{job="c", instance="d", code="leases-unreadable", level="error"}
        values: _x20 1x20
    alert_rule_test:
      - alertname: StarlingPoolExhausted
        eval_time: 5m
        exp_alerts: []
      - alertname: StarlingPoolExhausted
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: c, instance: a, code: pool-full, level: warn, severity: critical }
            exp_annotations: { summary: "a has no subnet: the pool is full." }
      - alertname: StarlingAddressesExhausted
        eval_time: 7m
        exp_alerts:
          - exp_labels:
              { job: c, instance: b, code: subnet-exhausted, level: warn, severity: critical }
            exp_annotations: { summary: "b has no address left: containers do not start there." }
      - alertname: StarlingError
        eval_time: 7m
        exp_alerts:
          - exp_labels:
              { job: c, instance: d, code: leases-unreadable, level: error, severity: critical }
            exp_annotations: { summary: "d cannot do its work: leases-unreadable." }

  - name: StarlingPacketsLost
    interval: 15s
    input_series:
      - series: starling_problems{job="c", instance="a", code="path-silent", level="warn"}
        values: 1x20
      - series: starling_problems{job="c", instance="b", code="clock-skew", level="warn"}
        values: 1x20
    alert_rule_test:
      - alertname: StarlingPacketsLost
        eval_time: 1m
        exp_alerts: []
      - alertname: StarlingPacketsLost
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: c, instance: a, code: path-silent, level: warn, severity: critical }
            exp_annotations:
              { summary: "Containers of a do not reach those of another host: path-silent." }

  - name: StarlingAddressesNearlyExhausted
    interval: 15s
    input_series:
      - series: starling_addresses_capacity{job="c", instance="a", family="ipv4"}
        values: 100x60
      - series: starling_addresses{job="c", instance="a", family="ipv4", state="used"}
        values: 81x60
      - series: starling_addresses{job="c", instance="a", family="ipv4", state="withheld"}
        values: 10x60
      # Resting addresses are granted when no others are left.
      - series: starling_addresses_capacity{job="c", instance="b", family="ipv4"}
        values: 100x60
      - series: starling_addresses{job="c", instance="b", family="ipv4", state="used"}
        values: 60x60
      - series: starling_addresses{job="c", instance="b", family="ipv4", state="resting"}
        values: 40x60
    alert_rule_test:
      - alertname: StarlingAddressesNearlyExhausted
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingAddressesNearlyExhausted
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: c, instance: a, family: ipv4, severity: warning }
            exp_annotations: { summary: "91% of the ipv4 addresses of a are held." }

  - name: StarlingLeasesLeak
    interval: 15s
    input_series:
      - series: starling_leases_leaked_total{job="c", instance="a"}
        values: 0x20 0+1x10 10x100
      # One crashed container is no reason to wake anybody.
      - series: starling_leases_leaked_total{job="c", instance="b"}
        values: 0x20 3x110
      - series: starling_problems{job="c", instance="d", code="leaks-held-back", level="warn"}
        values: 9x140
    alert_rule_test:
      - alertname: StarlingLeasesLeak
        eval_time: 4m
        exp_alerts: []
      - alertname: StarlingLeasesLeak
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: c, instance: a, severity: warning }
            exp_annotations: { summary: "Containers of a end without giving their addresses back." }
          - exp_labels:
              { job: c, instance: d, code: leaks-held-back, level: warn, severity: warning }
            exp_annotations: { summary: "Containers of d end without giving their addresses back." }

  - name: StarlingRoutesFought
    interval: 15s
    input_series:
      - series: starling_drift_repairs_total{job="c", instance="a", what="route"}
        values: 0x10 0+1x30
      - series: starling_drift_repairs_total{job="c", instance="a", what="firewall"}
        values: 0x40
      # A link went down and up.
      - series: starling_drift_repairs_total{job="c", instance="b", what="route"}
        values: 0x10 2x30
      # A restart counts from 0 again.
      - series: starling_drift_repairs_total{job="c", instance="d", what="route"}
        values: 50x10 0x30
    alert_rule_test:
      - alertname: StarlingRoutesFought
        eval_time: 3m
        exp_alerts: []
      - alertname: StarlingRoutesFought
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: c, instance: a, severity: warning }
            exp_annotations:
              {
                summary: "Another program changes routes, rules or forwarding on a, again and again.",
              }

  - name: StarlingVersionSkew
    interval: 1m
    input_series:
      - series: starling_build_info{job="c", instance="a", version="1"}
        values: 1x200
      - series: starling_build_info{job="c", instance="b", version="2"}
        values: 1x200
      # A rollout of an hour.
      - series: starling_build_info{job="d", instance="a", version="1"}
        values: 1x60 stale _x200
      - series: starling_build_info{job="d", instance="a", version="2"}
        values: _x60 1x200
      - series: starling_build_info{job="d", instance="b", version="2"}
        values: 1x200
    alert_rule_test:
      - alertname: StarlingVersionSkew
        eval_time: 119m
        exp_alerts: []
      - alertname: StarlingVersionSkew
        eval_time: 125m
        exp_alerts:
          - exp_labels: { job: c, severity: info }
            exp_annotations: { summary: "Nodes of c run 2 different versions of starling." }
