"""Who accepts whose certificate. Only signatures count: neither names nor dates nor permissions."""

import base64
import re
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature


@lru_cache(maxsize=4096)
def is_trusted(chain, bundle):
    """Whether a CA of the bundle has issued the first certificate of the chain, directly or through the others."""
    try:
        (leaf, *others), cas = (x509.load_pem_x509_certificates(text.encode()) for text in (chain, bundle))
    except ValueError:
        return False
    issuers = [*cas, *(other for other in others if _is_issued(other, cas))]
    return _is_issued(leaf, issuers)


def _is_issued(certificate, cas):
    for ca in cas:
        with suppress(ValueError, InvalidSignature):
            certificate.verify_directly_issued_by(ca)
            return True
    return False


class Kubeconfig(NamedTuple):
    server: str
    ca: str | None
    certificate: str | None


@lru_cache(maxsize=1024)
def kubeconfig(text):
    values = dict(re.findall(r'^ *([\w-]+): "?([^"\n]*)', text, re.MULTILINE))
    pems = (values.get(f"{name}-data", "") for name in ("certificate-authority", "client-certificate"))
    return Kubeconfig(values.get("server", ""), *(base64.b64decode(pem).decode() for pem in pems))
