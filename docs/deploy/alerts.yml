# Prometheus rules for Swimring. They expect one scrape job for each cluster, whose name begins with `swimring`.
# alerts_test.yml tests them: promtool test rules alerts_test.yml
groups:
  - name: swimring
    rules:
      - alert: SwimringNodeDown
        expr: up{job=~"swimring.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The Swimring node at {{ $labels.instance }} does not answer."
          runbook: "Run `swimring status` on another node. Start the node if its process has ended, or replace it if its machine is lost. See docs/runbook.md#dead"

      # A node counts itself. A node that has just died may still be counted as suspect for some seconds.
      - alert: SwimringClusterSplit
        expr: >-
          min by (job) (sum by (job, instance) (swimring_members{state=~"alive|suspect"}))
          < count by (job) (swimring_members{state="alive"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The nodes of {{ $labels.job }} run, but some do not see all others. In the default mode, both sides of a partition accept writes."
          runbook: "Run `swimring status` on several nodes: each names the members that it has lost. Check the network and the firewall between them, for both UDP ports. See docs/runbook.md#swimringclustersplit"

      - alert: SwimringCallsFail
        expr: >-
          sum by (job, instance) (rate(swimring_calls_total{outcome=~"not_executed|unknown"}[3m]))
          > 0.01 * sum by (job, instance) (rate(swimring_calls_total[3m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: more than 1 % of the calls fail."
          runbook: "Run `swimring status`. The label `reason` of swimring_calls_total says why calls fail. See docs/runbook.md#swimringcallsfail"

      - alert: SwimringCallsSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(swimring_call_seconds_bucket{service=~"kv|swimring.*"}[5m])))
          > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: one in a hundred calls for values takes {{ $value | humanizeDuration }} or more."
          runbook: "Run `swimring status`, which names a slow member and slow requests. If all are slow, look for a lack of CPU time in `swimring top`. See docs/runbook.md#swimringcallsslow"

      # A slow member also waits for the others, so it has to get a large part of all waiting.
      - alert: SwimringSlowMember
        expr: >-
          sum by (job, member) (swimring_peer_wait_ratio) >= 0.2
          and sum by (job, member) (swimring_peer_wait_ratio) > on (job) group_left () 0.4 * sum by (job) (swimring_peer_wait_ratio)
        labels: { severity: warning }
        annotations:
          summary: "The other members keep waiting for {{ $labels.member }}."
          runbook: "Run `swimring status`, which says whether its disk or its process is slow. See docs/runbook.md#slow_member"

      - alert: SwimringPortBlocked
        expr: sum by (job, instance) (increase(swimring_dials_failed_total{class="calls"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot connect to the calls port of another node."
          runbook: "The log of this node names the address. Let the firewall pass the calls port (UDP), which is the one after the gossip port. See docs/runbook.md#calls_unreachable"

      - alert: SwimringPeerRefused
        expr: >-
          sum by (job, instance, reason)
          (increase(swimring_handshakes_refused_total{reason=~"certificate|cluster|identity|version"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has refused a connection because of the {{ $labels.reason }} of the other end."
          runbook: "The log of this node names the address. Compare the certificates of both with `swimring certs show`, and their cluster.key. See docs/runbook.md#handshake_refused"

      - alert: SwimringPeerSilent
        expr: sum by (job, instance) (increase(swimring_connections_silent_total[30m])) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: other nodes have repeatedly not answered for seconds."
          runbook: "`swimring health` lists the members that were lost. Look there for pauses: swapping, a CPU limit, or a suspended virtual machine. See docs/runbook.md#paused"

      - alert: SwimringSocketFailed
        expr: sum by (job, instance) (increase(swimring_sockets_failed_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} had to replace a UDP socket that had failed."
          runbook: "Look into the log of the node and of the kernel. After five failures in a row the node exits. See docs/runbook.md#swimringsocketfailed"

      - alert: SwimringSetupFaulty
        expr: >-
          sum by (job, instance, kind)
          (increase(swimring_findings_total{kind=~"identity_unusable|state_not_stored|seed_unknown"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a problem with its setup: {{ $labels.kind }}."
          runbook: "The log of the node says more. A new certificate cannot be used, the state directory cannot be written, or the name of a seed has no address. See docs/runbook.md#seed_unknown"

      - alert: SwimringCertificateExpires
        expr: swimring_certificate_expiration_timestamp_seconds - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: "Renew the certificate with `swimring certs renew`. The node does not have to restart. See docs/runbook.md#certificate"

      - alert: SwimringCopiesMissing
        expr: min_over_time(swimring_entries_pending{what="copy"}[5m]) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: values have fewer replicas than they should. A crash could lose them."
          runbook: "Do not restart any node. Run `swimring status`, and check that the other nodes have memory left. See docs/runbook.md#moving"

      - alert: SwimringValuesMissing
        expr: swimring_gap_members > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: values may be missing, because the members that had them are lost."
          runbook: "Run `swimring status`, and bring back the members that it names. Only if they are permanently lost, run `swimring data give-up`. See docs/runbook.md#gaps"

      # These two counters may first appear with a value above 0, which `increase` does not see.
      - alert: SwimringValuesLost
        expr: >-
          increase(swimring_value_losses_total[1h]) > 0
          or (swimring_value_losses_total > 0 unless swimring_value_losses_total offset 1h)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: values are lost, because all members that had them came back empty or were given up."
          runbook: "`swimring events` names the members. Import a backup, or store the values again. See docs/runbook.md#values_lost"

      - alert: SwimringWritesLost
        expr: >-
          increase(swimring_lost_writes_total[1h]) > 0
          or (swimring_lost_writes_total > 0 unless swimring_lost_writes_total offset 1h)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: acknowledged writes were lost when the values of two nodes were merged."
          runbook: "Run `swimring status`, and read the log of this node. Look for a partition before that time with `swimring events`. See docs/runbook.md#lost_writes"

      - alert: SwimringMemberImpaired
        expr: max by (job) (swimring_impaired_members) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A member of {{ $labels.job }} has a stuck runtime or a blocked port for calls."
          runbook: "Run `swimring status` on a healthy member: it names the member and the cause. See docs/runbook.md#runtime_stuck"

      # Only nodes with the majority rule have this gauge.
      - alert: SwimringNoMajority
        expr: swimring_has_majority == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not reach a majority of its cluster, and refuses all work."
          runbook: "Run `swimring status` there. Start the missing nodes, or repair the network. See docs/runbook.md#no_majority"

      # It also fires in a rolling restart that turns the rule on or off, if that takes longer.
      - alert: SwimringNotLinearizable
        expr: min by (job) (swimring_linearizable) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} runs in majority mode, but its keys are not linearizable: a partition can bring back old values."
          runbook: "Run `swimring status`. It names the members that lack --majority, a store, memory or an upgrade. See docs/runbook.md#not_linearizable"

      - alert: SwimringStoreFull
        expr: >-
          (swimring_entry_bytes > 0.9 * swimring_entry_bytes_limit or swimring_entries > 0.9 * swimring_entries_limit
          or swimring_memory_fill_ratio > 0.9)
          unless swimring_entries_evicted_total > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has almost no room for more values. A full node refuses writes."
          runbook: "Add a node, or raise its limits. `swimring data` shows them. See docs/runbook.md#store_full"

      # The ratio is also high while a member is away, so the alert waits longer than a restart takes.
      - alert: SwimringNoReserve
        expr: max by (job) (swimring_failover_fill_ratio) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The values of {{ $labels.job }} would not fit without its largest member. New keys would be refused during a restart or after a crash."
          runbook: "Add a node, or raise the limits. `swimring status` names the members that would be full. See docs/runbook.md#no_reserve"

      - alert: SwimringFilesSetAside
        expr: swimring_set_aside_bytes > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has set aside files that may have acknowledged writes which the cluster lacks."
          runbook: "Run `swimring status`. It shows how to export their values. Then remove the files. See docs/runbook.md#files_set_aside"

      - alert: SwimringValuesNotSaved
        expr: swimring_unsaved_seconds > 60
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot persist its values. A stop of all nodes could lose them."
          runbook: "Run `swimring status`. Free space or repair the disk; the node tries again by itself. See docs/runbook.md#not_saved"

      - alert: SwimringSlowDisk
        expr: swimring_disk_write_seconds >= 0.75
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The disk with the {{ $labels.directory }} of {{ $labels.instance }} is slow. Synced writes and failovers wait for it."
          runbook: "Run `swimring status`, and give the node a faster disk. With `--save-sync`, `swimring cordon` moves its keys to the others until then. See docs/runbook.md#slow_disk"

      # The gauge is also 0 while an application starts or leaves. Raise `for` if that takes longer, as with a long `--drain`.
      - alert: SwimringAppIll
        expr: swimring_app_well == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The application beside {{ $labels.instance }} has taken no requests for 5 minutes."
          runbook: "Run `swimring status`, which says why. Look at the application's log, and check `--app` and `--app-health`. See docs/runbook.md#app_ill"

      # Refused requests are the fault of their clients, and must not hide failures or raise the alert.
      - alert: SwimringRequestsFail
        expr: >-
          sum by (job, instance) (rate(swimring_front_requests_total{outcome=~"not_executed|unknown"}[3m]))
          > 0.01 * sum by (job, instance) (rate(swimring_front_requests_total{outcome!="refused"}[3m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: more than 1 % of the requests at the front door get no answer from the application."
          runbook: "Run `swimring top`. Not executed: no instance was healthy or had room. Unknown: an instance gave no valid answer in time, and the request may have run. See docs/runbook.md#swimringrequestsfail"

      # The series of a new command first appears with the value 1, which `increase` does not see.
      - alert: SwimringRedisCommandMissing
        expr: >-
          sum by (job, command) (increase(swimring_redis_refused_total[1h])) > 0
          or sum by (job, command) (swimring_redis_refused_total unless swimring_redis_refused_total offset 1h)
        labels: { severity: info }
        annotations:
          summary: "A Redis client of {{ $labels.job }} has sent {{ $labels.command }}, which Swimring does not have."
          runbook: "Compare the client with the list of commands in docs/redis-compatibility.md. See docs/runbook.md#swimringrediscommandmissing"

      - alert: SwimringJobUnoffered
        expr: max by (job, work) (swimring_job_trouble{trouble="unoffered"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No member of {{ $labels.job }} offers the job {{ $labels.work }}."
          runbook: "Start its `swimring run` or its application. If it is retired, run `swimring jobs --forget NAME`. See docs/runbook.md#job_unoffered"

      - alert: SwimringJobHanging
        expr: max by (job, work) (swimring_job_trouble{trouble="hanging"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A run of the job {{ $labels.work }} takes so long that it holds up the next one."
          runbook: "`swimring jobs` names the member. End the run there, and give the job a `--timeout`. See docs/runbook.md#job_hanging"

      - alert: SwimringJobLate
        expr: max by (job, work) (swimring_job_trouble{trouble="late"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A run of the job {{ $labels.work }} is due, and has not started."
          runbook: "Run `swimring status`. A member that offers the job has to be ready, and must not be cordoned. See docs/runbook.md#job_late"

      - alert: SwimringJobFailed
        expr: max by (job, work) (swimring_job_trouble{trouble="failed"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The last run of the job {{ $labels.work }} has failed."
          runbook: "`swimring jobs` says where and why. `swimring jobs --run NAME` starts another run. See docs/runbook.md#job_failed"
