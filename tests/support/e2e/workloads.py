"""Objects for the controllers: one for each of them, and those whose trouble is their owner's."""

import json

LABELS = {"app": "a"}
PORTS = [{"port": 80}]


def item(version, kind, name, metadata=None, **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}


def in_namespace(name, *items):
    return [
        item("v1", "Namespace", name),
        *(one | {"metadata": one["metadata"] | {"namespace": name}} for one in items),
    ]


def sandbox_image(testbed):
    return testbed.ssh("cp1", "ctr -n k8s.io images ls -q | grep /pause:").strip()


def pod_spec(image, **more):
    return {"containers": [{"name": "a", "image": image}], "terminationGracePeriodSeconds": 0, **more}


def workload(kind, name, pod, **more):
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}, **more}
    return item("apps/v1", kind, name, spec=spec)


def job_spec(pod, **more):
    return {"template": {"spec": pod | {"restartPolicy": "Never"}}, **more}


def service(name, metadata=None, **spec):
    return item("v1", "Service", name, metadata, spec={"ports": PORTS, **spec})


def claim(name, **spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    return item("v1", "PersistentVolumeClaim", name, spec=spec)


def for_each_controller(image):
    """Their pods get no node, so they cost nothing."""
    pod = pod_spec(image, nodeSelector={"none": "such"})
    scaled = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}
    return [
        workload("Deployment", "a", pod),
        workload("StatefulSet", "b", pod),
        workload("DaemonSet", "c", pod),
        item("batch/v1", "Job", "d", spec=job_spec(pod)),
        item("batch/v1", "CronJob", "e", spec={"schedule": "* * * * *", "jobTemplate": {"spec": job_spec(pod)}}),
        item("autoscaling/v2", "HorizontalPodAutoscaler", "f", spec={"scaleTargetRef": scaled, "maxReplicas": 1}),
        item("policy/v1", "PodDisruptionBudget", "g", spec={"maxUnavailable": 1, "selector": {"matchLabels": LABELS}}),
        service("h", selector=LABELS),
        claim("i", storageClassName=""),
    ]


def quota(*resources):
    return item("v1", "ResourceQuota", "none", spec={"hard": {f"count/{name}": "0" for name in resources}})


DENYING = quota("pods", "replicasets.apps", "controllerrevisions.apps", "endpointslices.discovery.k8s.io")


def own_trouble(image):
    """Objects that wait for good reasons, or that Kubernetes is not meant to act on."""
    pod, held = pod_spec(image), {"finalizers": ["example.com/held"]}
    cron = {"schedule": "* * * * *", "jobTemplate": {"spec": job_spec(pod)}}
    unmatched = {
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.9"]}],
        "ports": [{"name": "x", "port": 1}],
    }
    return [
        workload("Deployment", "paused", pod, paused=True),
        workload("Deployment", "image", pod_spec("registry.invalid/none")),
        workload("Deployment", "scheduler", pod | {"schedulerName": "other"}),
        workload("Deployment", "gated", pod | {"schedulingGates": [{"name": "example.com/gate"}]}),
        workload("Deployment", "account", pod | {"serviceAccountName": "missing"}),
        item("v1", "Pod", "a", {"labels": LABELS, **held}, spec=pod),
        item("v1", "Pod", "b", {"labels": LABELS}, spec=pod),
        item("batch/v1", "Job", "suspended", spec=job_spec(pod, suspend=True)),
        item("batch/v1", "Job", "managed", spec=job_spec(pod, managedBy="example.com/other")),
        item("batch/v1", "CronJob", "suspended", spec=cron | {"suspend": True}),
        item("policy/v1", "PodDisruptionBudget", "bare", spec={"maxUnavailable": 1, "selector": {}}),
        service("plain", selector=LABELS),
        service("local", selector=LABELS, internalTrafficPolicy="Local"),
        service("near", selector=LABELS, trafficDistribution="PreferSameNode"),
        service("headless", selector=LABELS, clusterIP="None"),
        service("alias", type="ExternalName", externalName="example.com"),
        service("other", {"labels": {"service.kubernetes.io/service-proxy-name": "other"}}, selector=LABELS),
        service("manual"),
        item("discovery.k8s.io/v1", "EndpointSlice", "m", {"labels": {"kubernetes.io/service-name": "manual"}})
        | unmatched,
        claim("class", storageClassName="missing"),
        claim("volume", storageClassName="", volumeName="missing"),
    ]


def as_list(items):
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


CHURN = """\
kubectl create namespace churn
k='kubectl --namespace=churn'
$k create deployment a --image=$(ctr -n k8s.io images ls -q | grep /pause:) --replicas=3
$k expose deployment a --port=80
for n in $(seq 1000); do
  $k expose deployment a --name=churn-$n --port=80
  $k delete service churn-$((n - 3)) --ignore-not-found
  $k scale deployment a --replicas=$((3 + n % 2))
  [ $((n % 3)) != 1 ] || $k rollout restart deployment a
  sleep 3
done
"""
"""Shell for a control-plane host: a Deployment rolls out and scales, and Services come and go."""
