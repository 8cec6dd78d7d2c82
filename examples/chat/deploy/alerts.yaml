# Alerts for the chat servers. severity page: people notice, or one more failure would be noticed; ticket: look at it in working hours.
groups:
  - name: chat
    rules:
      - alert: ServerDown
        expr: up == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} does not answer", remedy: "the others have its work; start it again, or see its log"}
      - alert: ServerNotReady
        expr: nines_cluster_node_ready == 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} takes no work", remedy: "its console says why, and what to do: /admin/ha/"}
      - alert: ServersDisagree
        expr: min by (job) (nines_cluster_members{fate="alive"}) < on (job) sum by (job) (up)
        for: 2m
        labels: {severity: page}
        annotations: {summary: "a server of {{ $labels.job }} does not see all that answer", remedy: "open the gossip port, TCP and UDP, in both directions between all servers"}
      - alert: ClusterRed
        expr: max by (job) (nines_cluster_level{level="red"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "the status of {{ $labels.job }} is red", remedy: "chat status gives the reason; chat config diff shows settings that differ"}
      - alert: NoLeader
        expr: sum by (job) (nines_election_leading) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "nobody leads {{ $labels.job }}: recurring jobs wait", remedy: "see that the master database answers and that a server has JobSettings.RunScheduler"}
      - alert: TwoLeaders
        expr: sum by (job) (nines_election_leading) > 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} servers lead {{ $labels.job }}", remedy: "see that all servers have the same SqlSettings.DataSource"}
      - alert: VersionsDiffer
        expr: count by (job) (count by (job, version) (nines_cluster_node_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "the servers of {{ $labels.job }} have had {{ $value }} versions for an hour", remedy: "finish the rolling update"}
      - alert: ClocksDiffer
        expr: max by (job) (abs(nines_cluster_peer_clock_offset_seconds)) > 1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "clocks of {{ $labels.job }} differ by {{ $value | humanizeDuration }}", remedy: "run chrony or systemd-timesyncd on all servers"}
      - alert: TopicsWithoutHome
        expr: max by (job) (nines_wsfanout_partitions_without_home) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "nobody can write to some rooms", remedy: "the console names the server that does not take over: restart it"}
      - alert: TopicsWithoutCopy
        expr: sum by (job) (nines_wsfanout_homes_without_copy) > 0 and on (job) sum by (job) (up) > 1
        for: 5m
        labels: {severity: page}
        annotations: {summary: "the next failure would lose messages on the way", remedy: "see the links between the servers on the console"}
      - alert: ClientsMissMessages
        expr: sum by (job) (increase(nines_wsfanout_gaps_total[10m])) > 100
        labels: {severity: ticket}
        annotations: {summary: "{{ $value | humanize }} reports of gaps in ten minutes", remedy: "the pages have read the history again; look for a partition, or for servers without processor time"}
      - alert: MessagesWait
        expr: max by (job) (nines_outbox_oldest_seconds) > 30
        for: 2m
        labels: {severity: page}
        annotations: {summary: "a stored message has waited {{ $value | humanizeDuration }} for delivery", remedy: "the console's outbox card gives the reason"}
      - alert: MessagesSetAside
        expr: max by (job) (nines_outbox_set_aside) > 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $value }} stored messages cannot be delivered", remedy: "the console's outbox card names them"}
      - alert: NoMaster
        expr: min by (job) (nines_dbrouter_ready) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "a server of {{ $labels.job }} has no master database that takes writes", remedy: "start it, or promote a replica: the guide has the steps"}
      - alert: ReplicaDown
        expr: min by (job, role, source) (nines_dbrouter_source_up{role=~".*replica"}) == 0
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "the {{ $labels.role }} {{ $labels.source }} is not in use", remedy: "start it, or take it out of the configuration"}
      - alert: ReplicaLags
        expr: max by (job, source) (nines_dbrouter_source_lag_seconds) > 10
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.source }} is {{ $value | humanizeDuration }} behind", remedy: "look for a long query on it, or a slow disk"}
      - alert: PoolTooSmall
        expr: sum by (instance, source) (rate(nines_dbrouter_pool_wait_seconds_total[5m])) > 1
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: "calls of {{ $labels.instance }} wait for connections to {{ $labels.source }}", remedy: "raise SqlSettings.MaxOpenConns as far as the database allows, or look for slow statements"}
      - alert: JobsNotScheduled
        expr: max by (job) (nines_jobs_schedulers) == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "no recurring job of {{ $labels.job }} starts", remedy: "see that a server has JobSettings.RunScheduler and that somebody leads"}
      - alert: JobsWait
        expr: max by (job) (nines_jobs_oldest_wait_seconds) > 300
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "a job has waited {{ $value | humanizeDuration }} for a worker", remedy: "let more servers have JobSettings.RunJobs"}
      - alert: JobsFail
        expr: sum by (job, kind) (increase(nines_jobs_kind_failures_total[1h])) > 0
        labels: {severity: ticket}
        annotations: {summary: "a job of the kind {{ $labels.kind }} has failed for good", remedy: "its error stands on the console"}
      - alert: FilesNotShared
        expr: max by (job) (nines_filestore_proof_members_wrong) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "the servers of {{ $labels.job }} do not see the same files", remedy: "mount the same disk at FileSettings.Directory everywhere; until then uploads are missing for some"}
      - alert: FilesFail
        expr: sum by (instance) (rate(nines_filestore_failures_total[5m])) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} cannot read or write files", remedy: "see its log, and the free space of the file storage"}
      - alert: ServerFull
        expr: rate(chat_requests_refused_total[5m]) > 1 or rate(nines_wsfanout_refused_total[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} refuses work: it has as much as it may", remedy: "add a server"}
      - alert: OpenFilesRunOut
        expr: process_open_fds / process_max_fds > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files", remedy: "raise nofile: limits.conf, LimitNOFILE"}
  # These need the metrics of package haprom.
  - name: ha
    rules:
      - alert: DatabaseUnreachable
        expr: max by (job) (nines_database_unreachable) == 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "a server of {{ $labels.job }} cannot reach the database", remedy: "check that the database runs, and that the servers can reach it; most other alerts follow from this one"}
      - alert: PoolFull
        expr: nines_database_pool_full == 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} has no free connection to the database", remedy: "look for slow statements and for transactions or rows that are not closed, or raise the pool's limit"}
      - alert: CallsWaitForConnections
        expr: rate(nines_pool_wait_seconds_total{pool="application"}[5m]) > 1
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: "calls of {{ $labels.instance }} wait for connections to the database", remedy: "raise the pool's limit as far as the database allows, or look for slow statements"}
