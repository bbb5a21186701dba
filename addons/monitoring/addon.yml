description: "metrics of hosts, the cluster and applications, with dashboards, and alerts by mail and webhook"
kubernetes: {since: "1.25"}
images: [victoria-metrics, vmalert, alertmanager, kube-state-metrics]
programs: [vmagent]
packages: [openssl, prometheus-node-exporter]
namespace: monitoring
ready: [statefulsets/monitoring, deployments/kube-state-metrics]
volumes: true
pages:
  dashboards: {description: "what is failing, and since when", service: monitoring, port: 8428, path: "/vmui/#/dashboards"}
  alerts: {description: the built-in alerts and their rules, service: monitoring, port: 8428, path: "/vmui/#/rules"}
  silences: {description: Alertmanager, service: monitoring, port: 9093}
settings:
  replicas: {type: integer, minimum: 1, default: 2, description: "pods with all metrics each; no more than there are nodes"}
  interval_seconds: {type: integer, minimum: 5, default: 30, description: how often metrics are read}
  keep_days: {type: integer, minimum: 1, default: 30, description: how long metrics are kept}
  memory_mb: {type: integer, minimum: 64, default: 256, description: "for caches of each pod; 1 MB for 1,000 series"}
  webhook: {type: address, default: null, description: "gets alerts, as Alertmanager sends them"}
  mail_to:
    {type: text, default: null, needs: [mail_from, mail_server], description: "who gets alerts by mail; several with commas"}
  mail_from: {type: email, default: null, description: sender of these mails}
  mail_server: {type: server, default: null, description: "as HOST:PORT; 465 is TLS from the start"}
  mail_tls: {type: boolean, default: true, description: "false: a server without STARTTLS, too"}
  mail_user: {type: text, default: null, description: "login there; its password is in the Secret monitoring/mail, as password"}
  backup_hours: {type: integer, minimum: 1, default: 48, description: "an alert tells when the last good backup is older"}
