"""The add-on headlamp: the console responds, and its accounts have the intended permissions."""

from kbootstrap.model.sections.addons import known_addons
from kbootstrap.verify.support.kube import Kube

ADDON = known_addons()["headlamp"]
PAGE = ADDON.pages["console"]
REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
READ = ("list pods", "list nodes")
PRIVILEGED = ("get secrets", "list secrets", "create pods", "create pods/exec", "get nodes/proxy")


def test_console(api: Kube) -> None:
    """Headlamp serves its web page."""
    page = api.text(f"/api/v1/namespaces/{ADDON.namespace}/services/{PAGE.service}:{PAGE.port}/proxy{PAGE.path}")
    assert "Headlamp" in page, f"kubectl -n {ADDON.namespace} logs {ADDON.ready[0]}"


def test_permissions(api: Kube) -> None:
    """Headlamp's pods have no permissions; its viewer account can read, except Secrets; its admin has full access."""
    wanted = {ADDON.name: (), PAGE.viewer: READ, PAGE.admin: READ + PRIVILEGED}
    wrong = [
        f"{account} {'cannot' if action in allowed else 'can'} {action}"
        for account, allowed in wanted.items()
        for action in READ + PRIVILEGED
        if _is_allowed(api, f"system:serviceaccount:{ADDON.namespace}:{account}", action) != (action in allowed)
    ]
    assert wrong == [], (
        "`kbootstrap up` restores its bindings; look for others: kubectl get clusterrolebindings -o wide"
    )


def _is_allowed(api: Kube, user: str, action: str) -> bool:
    verb, _, target = action.partition(" ")
    resource, _, subresource = target.partition("/")
    spec = {
        "user": user,
        "groups": ["system:authenticated", "system:serviceaccounts", f"system:serviceaccounts:{ADDON.namespace}"],
        "resourceAttributes": {"verb": verb, "resource": resource, "subresource": subresource},
    }
    return bool(api.create(REVIEWS, {"spec": spec})["status"]["allowed"])
