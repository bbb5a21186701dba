"""Readiness of workloads while a node that the run excludes is down or cordoned.

A DaemonSet or StatefulSet with a pod on such a node never completes its rollout, nor does a pod whose volume is there.
"""

from collections.abc import Sequence
from shlex import quote

_PODS = '{range .items[*]}{.metadata.name},{.spec.nodeName},{.status.conditions[?(@.type=="Ready")].status}{"\\n"}{end}'
_OTHERS_READY = (
    '$3 == "True" { ready++ }'
    ' $3 != "True" && $2 != "" && !index(" " absent, " " $2 " ") { print $1 " is not ready"; failed = 1 }'
    ' END { if (ready < minimum) { print "no pod is ready"; failed = 1 }; exit failed }'
)
"""awk program for the lines of `_PODS`. Pods without a node or on an absent one may be unready."""


def tolerating_absent(probe: str, kubectl: str, excluded: Sequence[str], pods: str, minimum: int = 0) -> str:
    """Return shell code that runs `probe`, unless one of the `excluded` nodes is not Ready or is cordoned.

    In that case, the pods on all other nodes must be ready, and `minimum` in all. `pods` holds kubectl's options that
    select them.
    """
    if not excluded:
        return probe
    nodes = f"{kubectl} get nodes {' '.join(excluded)} --ignore-not-found --no-headers"
    running = "--field-selector=status.phase!=Succeeded,status.phase!=Failed"
    return f"""\
{{ nodes=$({nodes}) &&
  absent=$(echo "$nodes" | awk 'NF && $2 != "Ready" {{ printf "%s ", $1 }}') &&
  if [ -z "$absent" ]; then {probe}; else
    pods=$({kubectl} get pods {pods} {running} --output=jsonpath={quote(_PODS)}) &&
    echo "$pods" | awk -F, -v absent="$absent" -v minimum={minimum} {quote(_OTHERS_READY)}
  fi; }}"""
