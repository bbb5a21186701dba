"""A real OpenID Connect provider on this machine, Debian's Glewlwyd, and the real kubelogin."""

import json
import os
import sqlite3
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.keys import private_pem
from kbootstrap.pki.spec import CertificateSpec
from tests.support.debian_programs import unpacked
from tests.support.waiting import until

PACKAGES = """
    glewlwyd libconfig9 libmariadb3 liborcania2.3 libyder2.0 libhoel1.4 librhonabwy1.1 libmicrohttpd12
    libulfius2.7 libiddawc1.1 liboath0
"""
KUBELOGIN, KUBELOGIN_VERSION, GO = "github.com/int128/kubelogin", "v1.36.4", "1.26.6"
BUILD_SECONDS = 1200

CLIENT, PASSWORD = "kubernetes", "not-a-secret-outside-of-tests"
REDIRECT = "http://localhost:8000"

_CONFIG = """\
port={port}
bind_address="{address}"
external_url="https://{address}:{port}"
login_url="login.html"
api_prefix="api"
log_mode="console"
log_level="INFO"
admin_scope="g_admin"
profile_scope="g_profile"
user_module_path="{modules}/user"
client_module_path="{modules}/client"
user_auth_scheme_module_path="{modules}/scheme"
plugin_module_path="{modules}/plugin"
use_secure_connection=true
secure_connection_key_file="{directory}/server.key"
secure_connection_pem_file="{directory}/server.crt"
hash_algorithm="SHA512"
database={{type="sqlite3"; path="{directory}/database"}}
"""


def kubelogin_directory() -> Path:
    """Return a directory with kubelogin as a kubectl plugin, building it on first use."""
    directory = default_cache().root / "test-tools" / f"kubelogin-{KUBELOGIN_VERSION}"
    if not (directory / "kubectl-oidc_login").exists():
        directory.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "GOBIN": str(directory), "GOFLAGS": "-buildvcs=false", "CGO_ENABLED": "0"}
        command = [find_go(GO).path, "install", f"{KUBELOGIN}@{KUBELOGIN_VERSION}"]
        subprocess.run(command, env=environment, check=True, timeout=BUILD_SECONDS, cwd=directory)
        (directory / "kubelogin").rename(directory / "kubectl-oidc_login")
    return directory


@dataclass
class Provider:
    """A provider at `address:port`, with a CA of its own. It can have several issuers, which share the users."""

    directory: Path
    address: str
    port: int

    def __post_init__(self) -> None:
        self.root = unpacked(*PACKAGES.split())
        now = datetime.now(UTC)
        ca = create_pki("provider", now, 10).kubernetes
        spec = CertificateSpec("provider", addresses=(IPv4Address(self.address),), server=True)
        certificate, key = issue_certificate(ca, spec, now, 1)
        config = _CONFIG.format(**vars(self), modules=self.root / "usr/lib/glewlwyd").encode()
        files = {"ca.crt": ca.certificate, "server.crt": certificate, "server.key": key, "config": config}
        for name, content in files.items():
            (self.directory / name).write_bytes(content)
        schema = (self.root / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text()
        with_groups = '"data-format":{"groups":{"multiple":true,"read":true,"write":true},"picture"'
        with closing(sqlite3.connect(self.directory / "database")) as database:
            database.executescript(schema.replace('"data-format":{"picture"', with_groups))

    @property
    def ca_file(self) -> Path:
        return self.directory / "ca.crt"

    def url(self, path: str) -> str:
        """The URL of an API path, or of the issuer with this name."""
        return f"https://{self.address}:{self.port}/api/{path}"

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the server. Its issuers and users are kept between runs."""
        libraries = os.pathsep.join(map(str, self.root.glob("usr/lib/*-linux-gnu")))
        command = [self.root / "usr/bin/glewlwyd", f"--config-file={self.directory / 'config'}"]
        with (
            (self.directory / "log").open("ab") as log,
            subprocess.Popen(command, env={"LD_LIBRARY_PATH": libraries}, stdout=log, stderr=log) as process,
        ):
            try:
                until(lambda: process.poll() is not None or self._responds(), 60)
                assert process.poll() is None, (self.directory / "log").read_text()
                yield
            finally:
                process.kill()

    def _responds(self) -> bool:
        try:
            self.browser().open(f"https://{self.address}:{self.port}/config", timeout=2).close()
        except OSError:
            return False
        return True

    def browser(self) -> urllib.request.OpenerDirector:
        """An HTTP client that keeps cookies and trusts the provider."""
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca_file))
        return urllib.request.build_opener(https, urllib.request.HTTPCookieProcessor(), urllib.request.ProxyHandler({}))

    def send(self, browser: urllib.request.OpenerDirector, path: str, body: object, method: str = "POST") -> None:
        """Send JSON to the provider's API, and require success."""
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url(path), json.dumps(body).encode(), headers, method=method)
        browser.open(request, timeout=30).close()

    def populate(self, issuers: Sequence[str], users: Mapping[str, Sequence[str]]) -> None:
        """Create the issuers, the client, and the users with their groups. A user's email is NAME@example.com."""
        admin = self.browser()
        self.send(admin, "auth/", {"username": "admin", "password": "password"})  # as in the package's schema
        for name in issuers:
            plugin = {"module": "oidc", "name": name, "display_name": name, "parameters": self._parameters(name)}
            self.send(admin, "mod/plugin/", plugin)
        client = {"client_id": CLIENT, "confidential": False, "redirect_uri": [REDIRECT]}
        self.send(admin, "client/", {**client, "authorization_type": ["code", "refresh_token"]})
        for name, groups in users.items():
            user = {"username": name, "name": name, "email": f"{name}@example.com", "groups": list(groups)}
            self.send(admin, "user/", {**user, "password": PASSWORD, "scope": ["openid", "g_profile"]})

    def _parameters(self, issuer: str) -> dict[str, object]:
        key = rsa.generate_private_key(65537, 2048)
        return {
            "iss": self.url(issuer),
            "jwt-type": "rsa",
            "jwt-key-size": "256",
            "key": private_pem(key).decode(),
            "cert": key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
            "jwks-show": True,
            "access-token-duration": 3600,
            "refresh-token-duration": 3600,
            "code-duration": 600,
            "auth-type-code-enabled": True,
            "auth-type-refresh-enabled": True,
            "auth-type-id-token-enabled": True,
            "pkce-allowed": True,
            "subject-type": "public",
            "name-claim": "mandatory",
            "email-claim": "mandatory",
            "claims": [{"name": "groups", "user-property": "groups", "type": "string", "mandatory": True}],
        }

    def log_in(self, user: str, page: str) -> None:
        """Do what a user does in the browser: log in, grant the client access, and follow the redirects of `page`."""
        browser = self.browser()
        self.send(browser, "auth/", {"username": user, "password": PASSWORD})
        self.send(browser, f"auth/grant/{CLIENT}/", {"scope": "openid"}, "PUT")
        browser.open(page, timeout=30).close()
