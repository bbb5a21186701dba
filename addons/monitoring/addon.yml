description: "metrics of hosts, the cluster and applications, with dashboards, and alerts by chat, pager and mail"
kubernetes: {since: "1.25"}
images: [victoria-metrics, vmalert, alertmanager, kube-state-metrics]
programs: [vmagent]
packages: [openssl, prometheus-node-exporter]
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
  replicas: {type: integer, minimum: 1, default: 2, description: "pods with all metrics each; no more than there are nodes"}
  interval_seconds: {type: integer, minimum: 5, default: 30, description: how often metrics are read}
  keep_days: {type: integer, minimum: 1, default: 30, description: how long metrics are kept}
  memory_mb: {type: integer, minimum: 64, default: 256, description: "for caches of each pod; 1 MB for 1,000 series"}
  min_free_gb: {type: integer, minimum: 1, default: 2, description: "with less free disk space, no more metrics are stored"}
  alertmanager:
    type: alertmanager_file
    default: null
    excludes: [webhook, mail_to, mail_from, mail_server, mail_tls, mail_user]
    description: "on the control machine; Alertmanager's configuration, with your routes and receivers"
  secrets:
    {type: secrets, default: null, needs: [alertmanager], description: "Alertmanager reads each as the file /secrets/NAME"}
  dashboards_url: {type: address, default: "http://127.0.0.1:8428", description: "for links in alerts; default: as `open` serves it"}
  alertmanager_url: {type: address, default: "http://127.0.0.1:9093", description: "for links in alerts; default: as `open` serves it"}
  webhook: {type: address, default: null, description: "gets alerts, as Alertmanager sends them"}
  mail_to:
    {type: text, default: null, needs: [mail_from, mail_server], description: "who gets alerts by mail; several with commas"}
  mail_from: {type: email, default: null, description: sender of these mails}
  mail_server: {type: server, default: null, description: "as HOST:PORT; 465 is TLS from the start"}
  mail_tls: {type: boolean, default: true, description: "false: a server without STARTTLS, too"}
  mail_user: {type: text, default: null, description: "login there; its password is in the Secret monitoring/mail, as password"}
  backup_hours: {type: integer, minimum: 1, default: 48, description: "an alert tells when the last good backup is older"}
