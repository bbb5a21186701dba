"""Nodes as the API lists them."""

CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


def node(name, *taints, effect="NoSchedule"):
    return {"metadata": {"name": name}, "spec": {"taints": [{"key": key, "effect": effect} for key in taints]}}
