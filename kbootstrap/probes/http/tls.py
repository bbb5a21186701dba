"""TLS contexts for probes, with an optional client certificate that is held only in memory."""

import ssl
from tempfile import NamedTemporaryFile

from kbootstrap.compat import verifying_context
from kbootstrap.probes.spec import Credentials


def tls_context(credentials: Credentials) -> ssl.SSLContext:
    """Build a TLS context. OpenSSL reads keys only from files, so a private temporary file is used and deleted at once.

    The trust anchor may be the server's own certificate, regardless of its issuer.
    """
    if not credentials.ca:
        tls = ssl.create_default_context()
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
