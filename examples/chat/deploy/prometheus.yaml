# Prometheus for the three chat servers: prometheus --config.file=prometheus.yaml
# It asks the servers themselves: the proxies answer nobody who wants /metrics. One job a cluster: the alerts and the dashboard go by job.
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: chat
    authorization: {credentials_file: chat-token} # a file beside this one, with ServiceSettings.AdminToken
    static_configs: [{targets: ["10.10.10.2:8065", "10.10.10.4:8065", "10.10.10.6:8065"]}]
