# Alerts for Prometheus. All nodes of one cluster are one job: what nodes believe is compared within it.
# docs/guides/monitoring.md shows how to scrape. Restarts and rollouts end well within each `for`.
groups:
  - name: starling
    rules:
      - alert: StarlingTargetDown
        # Of jobs that have had an agent within a day, whatever they are called.
        expr: up == 0 and on (job) group by (job) (last_over_time(starling_build_info[1d]))
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: The agent at {{ $labels.instance }} does not answer Prometheus.
          runbook: >-
            On that host: starling status. If no agent answers, systemctl status starling or docker ps -a says why. If
            one answers, check metricsListen (starling config) and the firewall.

      - alert: StarlingNotReady
        expr: starling_ready == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has not been ready since its start: it has no confirmed subnet, or not all routes."
          runbook: >-
            On that host: starling status says what it waits for.

      - alert: StarlingNotConverged
        expr: starling_converged_parts == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not converged ({{ $labels.part }})."
          runbook: >-
            On that host: starling status says what is missing.

      - alert: StarlingSplit
        # Scrapes are not of one moment: while digests change, they differ without any fault.
        expr: |
          max by (job) (starling_digest) != min by (job) (starling_digest)
          and on (job) max by (job) (changes(starling_digest[1m])) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Nodes of {{ $labels.job }} have different records, and do not exchange them.
          runbook: >-
            The cluster is in parts, which starling_digest by instance shows. Open TCP 7871 between them, and compare
            clusterKey and cluster (starling config).

      - alert: StarlingDigestsDiffer
        expr: max by (job) (starling_digest) != min by (job) (starling_digest)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Nodes of {{ $labels.job }} have not agreed for a while.
          runbook: >-
            The cluster is in parts, as for StarlingSplit, or something changes all the time (starling watch): an
            agent that restarts again and again, or two hosts with one identity.

      - alert: StarlingNodesDown
        expr: max by (job, liveness) (starling_nodes{liveness=~"agent-down|host-down|displaced"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} are {{ $labels.liveness }}."
          runbook: >-
            starling peers names them. agent-down: start the agent. host-down: bring the host back, or, if it is gone for
            good, run starling evict NODE. displaced: the host was reinstalled; do nothing.

      - alert: StarlingPacketsLost
        expr: starling_problems{code=~"path-silent|path-mtu|route-off-link|forward-dropped"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Containers of {{ $labels.instance }} do not reach those of another host: {{ $labels.code }}."
          runbook: >-
            On that host: starling status says what to do, and starling peers lists the paths.

      - alert: StarlingPoolNearlyFull
        expr: |
          max by (job, family) (
            1 - starling_pool_subnets{state="free"} / ignoring (state) starling_pool_subnets_capacity
          ) > 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.family }} pool of {{ $labels.job }} is taken."
          runbook: >-
            Run starling evict NODE for nodes that are gone for good (starling peers), or plan a larger pool
            (docs/guides/pool.md).

      - alert: StarlingPoolExhausted
        expr: starling_problems{code="pool-full"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no subnet: the pool is full."
          runbook: >-
            Run starling evict NODE for nodes that are gone for good (starling peers), or set the wider pool that starling status names.

      - alert: StarlingAddressesNearlyExhausted
        expr: |
          sum by (job, instance, family) (starling_addresses{state=~"used|withheld|reserved"})
          / on (job, instance, family) starling_addresses_capacity > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.family }} addresses of {{ $labels.instance }} are held."
          runbook: >-
            On that host: starling ip list shows who holds them, and starling ip release frees those of containers
            that are gone. Or plan shorter prefixes.

      - alert: StarlingAddressesExhausted
        expr: starling_problems{code="subnet-exhausted"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no address left: containers do not start there."
          runbook: >-
            As for StarlingAddressesNearlyExhausted (starling ip list).

      - alert: StarlingLeasesLeak
        expr: |
          increase(starling_leases_leaked_total[1h]) > 5
          or starling_problems{code="leaks-held-back"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Containers of {{ $labels.instance }} end without giving their addresses back.
          runbook: >-
            starling watch names the container of each lease-leaked: its runtime does not call DEL. If starling status
            shows leaks-held-back, compare starling ip list with what runs, and release the rest.

      - alert: StarlingRoutesFought
        expr: sum by (job, instance) (increase(starling_drift_repairs_total[15m])) > 4
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Another program changes routes, rules or forwarding on {{ $labels.instance }}, again and again.
          runbook: >-
            On that host: ip monitor route and starling watch. Look for systemd-networkd with ManageForeignRoutes,
            NetworkManager, another CNI plugin, and cron.

      - alert: StarlingError
        expr: starling_problems{level="error"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot do its work: {{ $labels.code }}."
          runbook: >-
            On that host: starling status says what to do; starling help {{ $labels.code }} explains it.

      - alert: StarlingVersionSkew
        expr: count by (job) (count by (job, version) (starling_build_info)) > 1
        for: 2h
        labels: { severity: info }
        annotations:
          summary: Nodes of {{ $labels.job }} run {{ $value }} different versions of starling.
          runbook: >-
            An upgrade stopped half-way. starling_build_info says who runs what.
