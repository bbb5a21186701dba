"""A Helm chart for a lab cluster."""

from tests.support.e2e.versions import lab_release

PAUSE = lab_release().image_reference("pause")
"""An image that every node has."""
FILES = {
    "Chart.yaml": "apiVersion: v2\nname: shop\nversion: 1.2.3\n",
    "values.yaml": "data: {colour: red}\npassword: hunter2\nnodes: {}\n",
    "templates/all.yaml": f"""\
apiVersion: v1
kind: ConfigMap
metadata: {{name: shop}}
data: {{{{ toJson .Values.data }}}}
---
apiVersion: v1
kind: Secret
metadata: {{name: shop}}
stringData: {{password: {{{{ .Values.password }}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec: {{nodeSelector: {{{{ toJson .Values.nodes }}}}, containers: [{{name: shop, image: "{PAUSE}"}}]}}
""",
}
