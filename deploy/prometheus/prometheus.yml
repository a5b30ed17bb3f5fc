# Example configuration that scrapes one broker on this machine. For a cluster, add every node to `targets`.
# Keep the job name: the dashboard and the alerts ChronikDown and ChronikNoController select `job="chronik"`.
global:
  scrape_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: chronik
    static_configs:
      - targets: ["127.0.0.1:9644"]
