"""A policy's denial is no failure, but an admission plugin that cannot reach its backend is one."""

import pytest

from kbootstrap.facts.kubernetes.admission import admission_of


@pytest.mark.parametrize(
    ("reason", "is_error"),
    [
        ('Post "https://127.0.0.1:1/policy?timeout=30s": dial tcp 127.0.0.1:1: connect: connection refused', True),
        ('Post "https://policy.test/": tls: failed to verify certificate', True),
        ('an error on the server ("") has prevented the request from succeeding', True),
        ("image policy webhook backend denied one or more images: see https://policy.test", False),
        ("exceeded quota: own, requested: pods=1, used: pods=1, limited: pods=1", False),
    ],
)
def test_a_forbidden_pod(reason, is_error):
    admission = admission_of({"kind": "Status", "code": 403, "message": f'pods "a" is forbidden: {reason}'})
    assert (bool(admission.error), bool(admission.denial)) == (is_error, not is_error)
