"""The readiness of workloads does not wait for an excluded node that is down or cordoned."""

import subprocess

import pytest

from kbootstrap.checks.absent_nodes import tolerating_absent


@pytest.mark.parametrize(
    ("state", "pods", "output"),
    [
        ("NotReady", "a,w1,True b,w2,False", ""),
        ("Ready,SchedulingDisabled", "a,w1,True b,,", ""),
        ("NotReady", "a,w1,True b,w22,False", "b is not ready"),
        ("NotReady", "a,w1,True b,w1,", "b is not ready"),
        ("NotReady", "b,w2,False", "no pod is ready"),
        ("Ready", "a,w1,True", "the rollout is incomplete"),
    ],
)
def test_only_pods_on_other_nodes_count(state: str, pods: str, output: str) -> None:
    kubectl = f"kubectl() {{ if [ $2 = nodes ]; then echo 'w2 {state} worker'; else printf '%s\\n' {pods}; fi; }}\n"
    probe = tolerating_absent("echo the rollout is incomplete; false", "kubectl", ["w2"], "--selector=a=b", minimum=1)
    done = subprocess.run(["sh", "-c", kubectl + probe], capture_output=True, text=True, check=False)
    assert (done.stdout.strip(), done.returncode) == (output, int(bool(output)))


def test_without_excluded_nodes_the_probe_is_unchanged() -> None:
    assert tolerating_absent("probe", "kubectl", [], "") == "probe"
