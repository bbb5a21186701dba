"""A company's PKI, made with the openssl command: a root, and intermediates below it."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

EC = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")
CA_EXTENSIONS = ("basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign")


@dataclass(frozen=True)
class Company:
    """Certificates `NAME.crt` and keys `NAME.key` in a directory."""

    directory: Path
    algorithm: tuple[str, ...] = EC

    def openssl(self, *arguments: str) -> bytes:
        done = subprocess.run(["openssl", *arguments], cwd=self.directory, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def issue(self, name: str, issuer: str | None, *extensions: str, days: int = 1000, subject: str = "") -> None:
        """Issue a certificate, by default of a CA. An existing key is kept."""
        key = f"{name}.key"
        self.openssl(
            *("req", "-config", "/dev/null", "-x509", "-days", str(days), "-out", f"{name}.crt"),
            *("-subj", subject or f"/C=DE/O=Example Corp/CN={name}", "-addext", "subjectKeyIdentifier=hash"),
            *(
                ("-key", key)
                if (self.directory / key).exists()
                else ("-newkey", *self.algorithm, "-noenc", "-keyout", key)
            ),
            *(("-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key") if issuer else ()),
            *(word for extension in extensions or CA_EXTENSIONS for word in ("-addext", extension)),
        )

    def read(self, *files: str) -> bytes:
        return b"".join((self.directory / file).read_bytes() for file in files)

    def write(self, file: str, content: bytes) -> None:
        (self.directory / file).write_bytes(content)
        (self.directory / file).chmod(0o600)
