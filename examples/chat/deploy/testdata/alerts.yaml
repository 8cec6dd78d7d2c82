# promtool test rules: each fault has its alert, and a cluster that is well has none.
rule_files: [../alerts.yaml]
evaluation_interval: 1m
tests:
  - name: three servers that are well
    interval: 1m
    input_series:
      - {series: 'up{job="chat", instance="a"}', values: "1x30"}
      - {series: 'up{job="chat", instance="b"}', values: "1x30"}
      - {series: 'up{job="chat", instance="c"}', values: "1x30"}
      - {series: 'nines_cluster_members{job="chat", instance="a", fate="alive"}', values: "3x30"}
      - {series: 'nines_cluster_members{job="chat", instance="b", fate="alive"}', values: "3x30"}
      - {series: 'nines_election_leading{job="chat", instance="a"}', values: "1x30"}
      - {series: 'nines_election_leading{job="chat", instance="b"}', values: "0x30"}
      - {series: 'nines_wsfanout_homes_without_copy{job="chat", instance="a"}', values: "0x30"}
      - {series: 'chat_requests_refused_total{job="chat", instance="a"}', values: "5x30"}
      - {series: 'nines_cluster_level{job="chat", instance="a", level="green"}', values: "1x30"}
      - {series: 'nines_cluster_level{job="chat", instance="a", level="red"}', values: "0x30"}
      - {series: 'nines_outbox_oldest_seconds{job="chat", instance="a"}', values: "1x30"}
      - {series: 'nines_outbox_set_aside{job="chat", instance="a"}', values: "0x30"}
    alert_rule_test:
      - {eval_time: 20m, alertname: ClusterRed}
      - {eval_time: 20m, alertname: MessagesWait}
      - {eval_time: 20m, alertname: MessagesSetAside}
      - {eval_time: 20m, alertname: ServerDown}
      - {eval_time: 20m, alertname: ServersDisagree}
      - {eval_time: 20m, alertname: NoLeader}
      - {eval_time: 20m, alertname: TwoLeaders}
      - {eval_time: 20m, alertname: TopicsWithoutCopy}
      - {eval_time: 20m, alertname: ServerFull}
  - name: a server dies and the others know it
    interval: 1m
    input_series:
      - {series: 'up{job="chat", instance="a"}', values: "1x30"}
      - {series: 'up{job="chat", instance="b"}', values: "1x10 0x20"}
      - {series: 'nines_cluster_members{job="chat", instance="a", fate="alive"}', values: "2x10 1x20"}
      - {series: 'nines_election_leading{job="chat", instance="b"}', values: "1x10"}
      - {series: 'nines_election_leading{job="chat", instance="a"}', values: "0x10 1x20"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ServerDown
        exp_alerts:
          - exp_labels: {severity: page, job: chat, instance: b}
            exp_annotations: {summary: "b does not answer", remedy: "the others have its work; start it again, or see its log"}
      - {eval_time: 20m, alertname: ServersDisagree}
      - {eval_time: 20m, alertname: NoLeader}
      - {eval_time: 20m, alertname: TwoLeaders}
  - name: a partition with two leaders
    interval: 1m
    input_series:
      - {series: 'up{job="chat", instance="a"}', values: "1x30"}
      - {series: 'up{job="chat", instance="b"}', values: "1x30"}
      - {series: 'nines_cluster_members{job="chat", instance="a", fate="alive"}', values: "1x30"}
      - {series: 'nines_cluster_members{job="chat", instance="b", fate="alive"}', values: "1x30"}
      - {series: 'nines_election_leading{job="chat", instance="a"}', values: "1x30"}
      - {series: 'nines_election_leading{job="chat", instance="b"}', values: "1x30"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ServersDisagree
        exp_alerts:
          - exp_labels: {severity: page, job: chat}
            exp_annotations: {summary: "a server of chat does not see all that answer", remedy: "open the gossip port, TCP and UDP, in both directions between all servers"}
      - eval_time: 10m
        alertname: TwoLeaders
        exp_alerts:
          - exp_labels: {severity: page, job: chat}
            exp_annotations: {summary: "2 servers lead chat", remedy: "see that all servers have the same SqlSettings.DataSource"}
  - name: a replica trails, and a server is full
    interval: 1m
    input_series:
      - {series: 'nines_dbrouter_source_lag_seconds{job="chat", instance="a", role="replica", source="db1"}', values: "0x5 60x20"}
      - {series: 'chat_requests_refused_total{job="chat", instance="a"}', values: "0+600x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: ReplicaLags
        exp_alerts:
          - exp_labels: {severity: ticket, job: chat, source: db1}
            exp_annotations: {summary: "db1 is 1m 0s behind", remedy: "look for a long query on it, or a slow disk"}
      - eval_time: 20m
        alertname: ServerFull
        exp_alerts:
          - exp_labels: {severity: ticket, job: chat, instance: a}
            exp_annotations: {summary: "a refuses work: it has as much as it may", remedy: "add a server"}
  - name: one server finds another configuration, and the outbox is stuck
    interval: 1m
    input_series:
      - {series: 'nines_cluster_level{job="chat", instance="a", level="red"}', values: "0x30"}
      - {series: 'nines_cluster_level{job="chat", instance="b", level="red"}', values: "1x30"}
      - {series: 'nines_outbox_oldest_seconds{job="chat", instance="a"}', values: "120x30"}
      - {series: 'nines_outbox_set_aside{job="chat", instance="a"}', values: "2x30"}
    alert_rule_test:
      - eval_time: 10m
        alertname: ClusterRed
        exp_alerts:
          - exp_labels: {severity: ticket, job: chat}
            exp_annotations: {summary: "the status of chat is red", remedy: "chat status gives the reason; chat config diff shows settings that differ"}
      - eval_time: 10m
        alertname: MessagesWait
        exp_alerts:
          - exp_labels: {severity: page, job: chat}
            exp_annotations: {summary: "a stored message has waited 2m 0s for delivery", remedy: "the console's outbox card gives the reason"}
      - eval_time: 10m
        alertname: MessagesSetAside
        exp_alerts:
          - exp_labels: {severity: ticket, job: chat}
            exp_annotations: {summary: "2 stored messages cannot be delivered", remedy: "the console's outbox card names them"}
