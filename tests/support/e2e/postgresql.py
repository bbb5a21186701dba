"""A StatefulSet without a hook, with an image of this machine's PostgreSQL."""

from pathlib import Path

import pytest

from tests.support.e2e.local_images import saved_image, with_libraries

IMAGE = "kbootstrap.test/postgres:local"
MANIFEST = f"""\
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: postgres}}
spec:
  serviceName: postgres
  selector: {{matchLabels: {{app: postgres}}}}
  template:
    metadata: {{labels: {{app: postgres}}}}
    spec:
      securityContext: {{runAsUser: 999, runAsGroup: 999}}
      containers:
        - name: postgres
          image: {IMAGE}
          env:
            - {{name: PGDATA, value: /data/pgdata}}
            - {{name: POSTGRES_PASSWORD, valueFrom: {{secretKeyRef: {{name: postgres, key: password}}}}}}
          readinessProbe: {{exec: {{command: [pg_isready, -h, 127.0.0.1]}}, periodSeconds: 5, timeoutSeconds: 5}}
          volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
    - metadata: {{name: data}}
      spec: {{storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Gi}}}}}}
"""
_COMMANDS = ("sh", "ls", "cp", "sleep", "cmp")
_START = '[ -e "$PGDATA" ] || initdb --data-checksums --no-sync; exec postgres -h 127.0.0.1 -k "$PGHOST"'
"""Like the official image, it creates a database if there is none."""


def image_archive() -> bytes:
    """Return the image as `docker save` writes it."""
    server = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    if server is None:
        pytest.fail("PostgreSQL is missing: apt-get install postgresql")
    home = server.parents[1]
    binaries = [*home.glob("bin/*"), *(home / f"lib/{name}.so" for name in ("amcheck", "plpgsql", "dict_snowball"))]
    shared = (*Path("/usr/share/postgresql", home.name).rglob("*"), Path("/usr/share/zoneinfo/UTC"))
    files = with_libraries(binaries, shared) | {"etc/passwd": b"postgres:x:999:999::/:/bin/sh\n"}
    files |= dict.fromkeys((f"bin/{name}" for name in _COMMANDS), Path("/bin/busybox").read_bytes())
    environment = [f"PATH={home}/bin:/bin", "PGHOST=/dev/shm"]
    return saved_image(IMAGE, files, {"Env": environment, "Cmd": ["sh", "-ec", _START], "StopSignal": "SIGINT"})
