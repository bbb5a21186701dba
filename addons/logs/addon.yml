description: "logs of pods, hosts and the API in one place, where they can be searched"
kubernetes: {since: "1.25"}
images: [victoria-logs, vlagent]
packages: [systemd-journal-remote]
namespace: logs
private: true
ready: [statefulsets/logs, daemonsets/agent]
volumes: true
pages:
  logs: {description: "logs of pods, hosts and the API", service: logs, port: 9428, path: /select/vmui/}
settings:
  replicas: {type: integer, minimum: 1, default: 2, description: "pods with all logs each; no more than there are nodes"}
  keep_days: {type: integer, minimum: 1, default: 14, description: "how long logs are kept; less when a pod has 18 GB of them"}
  min_free_gb:
    {type: integer, minimum: 1, default: 3, description: "with less free disk space, no more logs are stored; metrics stop later"}
