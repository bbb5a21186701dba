"""Signs certificates again, on a control-plane host."""

from __future__ import annotations

import os
import time
from functools import cached_property
from math import ceil
from pathlib import Path

from kbootstrap.agent.batch import explained
from kbootstrap.agent.renewal.certificates import PEM, Certificate, first_certificate, is_trusted, openssl, parse
from kbootstrap.agent.renewal.clock import require_right_clock
from kbootstrap.agent.renewal.config import Config
from kbootstrap.agent.system import Failure, read


def key_of(ca: str) -> Path:
    """Return the path of a CA's key."""
    return Path(ca).with_suffix(".key")


class Signer:
    """Signs during one run. `work` is a private directory."""

    def __init__(self, config: Config, work: Path) -> None:
        self._config, self._work = config, work
        self._cas: dict[str, tuple[Path, int]] = {}

    def renew(self, old: Certificate, ca: str) -> Certificate:
        """Return a certificate with the same key and names. Raises Failure or OSError."""
        if not self._cas:
            require_right_clock(self._config)
        if ca not in self._cas:
            self._cas[ca] = self._find_signer(ca)
        (signer, days), public = self._cas[ca], self._work / "public"
        if not is_trusted(old, signer, None):
            raise Failure(f"a certificate was not issued by the CA {ca}")
        with explained("openssl cannot sign"):
            public.write_text(old.public_key)
            # openssl signs only requests. This one has a temporary key, which is then replaced.
            request = openssl("x509", "-x509toreq", "-key", self._key, "-copy_extensions", "copy", stdin=old.pem)
            keys = ("-force_pubkey", public, "-CA", signer, "-CAkey", key_of(ca))
            options = ("-copy_extensions", "copy", "-days", days, "-set_serial", f"0x{os.urandom(19).hex()}", "-sha256")
            return first_certificate(openssl("x509", "-req", *keys, *options, stdin=request))

    @cached_property
    def _key(self) -> Path:
        (self._work / "key").write_text(openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"))
        return self._work / "key"

    def _find_signer(self, ca: str) -> tuple[Path, int]:
        """Return a file with the certificate of a bundle that signs, and the days for which it can."""
        with explained(f"the CA {ca} cannot be read"):
            public_key = openssl("pkey", "-pubout", "-in", key_of(ca))
            own = [
                certificate for certificate in map(parse, PEM.findall(read(ca))) if certificate.public_key == public_key
            ]
        signer, file = (
            max(own, key=lambda certificate: certificate.end, default=None),
            self._work / f"ca{len(self._cas)}",
        )
        if signer is None or not signer.start <= time.time() < signer.end:
            raise Failure(f"the CA {ca} has expired, is not yet valid, or does not match its key")
        file.write_text(signer.pem)
        return file, min(self._config.days, ceil((signer.end - time.time()) / 86400))
