"""Count the application's ready replicas, as a PodDisruptionBudget does."""

import json
from collections.abc import Mapping
from typing import Any


def ready_replicas(pods: bytes) -> int:
    """Count the pods in an API list response that are ready and not being deleted."""
    return sum(is_ready(pod) for pod in json.loads(pods)["items"])


def is_ready(pod: Mapping[str, Any]) -> bool:
    """Whether a pod is ready and not being deleted."""
    conditions = pod.get("status", {}).get("conditions", ())
    ready = any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)
    return ready and "deletionTimestamp" not in pod["metadata"]
