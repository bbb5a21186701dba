"""Count the application's ready replicas, as a PodDisruptionBudget does."""

import json
from typing import Any


def ready_replicas(pods: bytes) -> int:
    """Count the pods in an API list response that are ready and not being deleted."""
    return sum(_counts(pod) for pod in json.loads(pods)["items"])


def _counts(pod: dict[str, Any]) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    ready = any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)
    return ready and "deletionTimestamp" not in pod["metadata"]
