"""An application scales up under load, and scales down afterward."""

from tests.support.e2e.policies import AGNHOST
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

HTTP_PORT = 30008
LEAST, MOST = 2, 5
SCALED_SECONDS = 240
"""Metrics are scraped every 15 s; the controller checks as often, and adds a few pods at a time."""
SHOP = f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: shop
          image: {AGNHOST}
          imagePullPolicy: Never
          args: [netexec]
          resources: {{requests: {{cpu: 10m}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: shop}}
spec: {{selector: {{app: shop}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: shop}}
spec:
  rules:
    - host: shop.example.com
      http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: shop, port: {{number: 80}}}}}}}}]}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{name: shop}}
spec:
  scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: shop}}
  minReplicas: {LEAST}
  maxReplicas: {MOST}
  metrics: [{{type: Resource, resource: {{name: cpu, target: {{type: Utilization, averageUtilization: 80}}}}}}]
  behavior: {{scaleDown: {{stabilizationWindowSeconds: 15}}}}
"""
MADE = "horizontalpodautoscaler/shop ingress/shop service/shop deployment/shop"


def test_load_brings_pods_and_its_end_takes_them_away(addons_journey: Testbed) -> None:
    testbed = addons_journey
    testbed.write({"addons": {"metrics-server": {}, "traefik": {}}})
    url = f"http://{testbed.spec.vip}:{HTTP_PORT}/hostname?[1-10000000]"
    users = f"curl --silent --output /dev/null --parallel --parallel-max 20 --header 'Host: shop.example.com' '{url}'"
    try:
        testbed.run("up").expect()
        testbed.run("verify", "--live-only").expect()  # which brings the image
        testbed.ssh("cp1", "kubectl apply --filename=-", stdin=SHOP)
        wait_until(lambda: pods(testbed) == LEAST, seconds=SCALED_SECONDS, what=f"there are {LEAST} pods")
        testbed.ssh("w1", f"systemd-run --quiet --unit=users {users}")
        more = wait_until(lambda: pods(testbed) == MOST, seconds=SCALED_SECONDS, what=f"there are {MOST} pods")
        testbed.ssh("w1", "systemctl stop users")
        fewer = wait_until(lambda: pods(testbed) == LEAST, seconds=SCALED_SECONDS, what=f"there are {LEAST} pods again")
        testbed.note(f"from {LEAST} to {MOST} pods after {more:.0f} s of load, and back {fewer:.0f} s after its end")
    finally:
        testbed.ssh("w1", "systemctl stop users 2>/dev/null || true")
        testbed.kubectl(f"delete --ignore-not-found {MADE}")
        testbed.write({})
        testbed.run("up", "--allow-data-loss").expect()


def pods(testbed: Testbed) -> int:
    """Return the number of serving pods."""
    return int(testbed.kubectl("get deployment shop --output=jsonpath={.status.readyReplicas}") or 0)
