description: "metrics of hosts, the cluster and applications, with dashboards, and alerts by chat, pager and mail"
kubernetes: {since: "1.25"}
images: [victoria-metrics, vmalert, alertmanager, kube-state-metrics, vmauth]
programs: [vmagent, node_exporter]
packages: [openssl]
namespace: monitoring
private: true
ready: [statefulsets/monitoring, statefulsets/own-alerts, deployments/kube-state-metrics]
volumes: true
pages:
  dashboards: {description: "what is failing, and since when", service: monitoring, port: 8428, path: "/vmui/#/dashboards"}
  alerts: {description: the built-in alerts and their rules, service: monitoring, port: 8428, path: "/vmui/#/rules"}
  own-alerts: {description: the alerts and rules of the ConfigMap own-alerts, service: own-alerts, port: 8880, path: /vmalert/groups}
  silences: {description: Alertmanager, service: monitoring, port: 9093}
settings:
  replicas: {type: integer, minimum: 1, default: 2, description: "number of pods, each with a full copy of the metrics; capped at the number of nodes"}
  interval_seconds: {type: integer, minimum: 5, default: 30, description: scrape interval}
  keep_days: {type: integer, minimum: 1, default: 30, description: retention of metrics}
  memory_mb: {type: integer, minimum: 64, default: 256, description: "cache size of each pod; allow 1 MB per 1,000 series"}
  min_free_gb: {type: integer, minimum: 1, default: 2, description: "free disk space below which metrics are no longer stored"}
  alertmanager:
    type: alertmanager_file
    default: null
    excludes: [webhook, mail_to, mail_from, mail_server, mail_tls, mail_user]
    description: "file on the control machine with Alertmanager's configuration, with your routes and receivers"
  secrets:
    {type: secrets, default: null, needs: [alertmanager], description: "Alertmanager reads each as the file /secrets/NAME"}
  dashboards_url: {type: address, default: "http://127.0.0.1:8428", description: "for links in alerts; default: as `open` serves it"}
  alertmanager_url: {type: address, default: "http://127.0.0.1:9093", description: "for links in alerts; default: as `open` serves it"}
  webhook: {type: address, default: null, description: "URL that receives alerts in Alertmanager's webhook format"}
  mail_to:
    {type: text, default: null, needs: [mail_from, mail_server], description: "recipients of alert emails, separated by commas"}
  mail_from: {type: email, default: null, description: sender of alert emails}
  mail_server: {type: server, default: null, description: "SMTP server as HOST:PORT; port 465 uses implicit TLS"}
  mail_tls: {type: boolean, default: true, description: "require STARTTLS"}
  mail_user: {type: text, default: null, description: "SMTP user; the password is the key `password` of the Secret monitoring/mail"}
  backup_hours: {type: integer, minimum: 1, default: 48, description: "age of the last successful backup at which an alert fires"}
