"""TLS credentials and contexts, with an optional client certificate that is held only in memory."""

import ssl
from dataclasses import dataclass, field
from tempfile import NamedTemporaryFile

from kbootstrap.compat import verifying_context


@dataclass(frozen=True, slots=True)
class Credentials:
    """TLS settings in PEM: the trusted CA, the expected server name, and an optional client certificate.

    Without a CA (`ca`), any server certificate is accepted and no client certificate is sent.
    """

    server_name: str
    ca: str
    certificate: str = ""
    key: str = field(default="", repr=False)


def tls_context(credentials: Credentials) -> ssl.SSLContext:
    """Build a TLS context. OpenSSL reads keys only from files, so a private temporary file is used and deleted at once.

    The trust anchor may be the server's own certificate, regardless of its issuer.
    """
    if not credentials.ca:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        return tls
    tls = verifying_context(credentials.ca)
    tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not credentials.certificate:
        return tls
    with NamedTemporaryFile() as file:  # mode 0600
        file.write(credentials.certificate.encode() + b"\n" + credentials.key.encode())
        file.flush()
        tls.load_cert_chain(file.name)
    return tls
