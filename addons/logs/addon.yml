description: "central, searchable logs of pods, hosts and the API"
kubernetes: {since: "1.25"}
images: [victoria-logs, vlagent, vmauth]
namespace: logs
private: true
ready: [statefulsets/logs, daemonsets/agent]
volumes: true
pages:
  logs: {description: "logs of pods, hosts and the API", service: logs, port: 9428, path: /select/vmui/}
settings:
  replicas: {type: integer, minimum: 1, default: 2, description: "number of pods, each with a full copy of the logs; capped at the number of nodes"}
  keep_days: {type: integer, minimum: 1, default: 14, description: "log retention; shorter once a pod stores 18 GB"}
  min_free_gb:
    {type: integer, minimum: 1, default: 3, description: "free disk space below which logs are no longer stored; metrics stop later"}
