"""SeaweedFS from conda-forge on loopback: an S3 server with bucket policies, versioning and Object Lock."""

import base64
import fcntl
import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from kbootstrap.backups.serving.scratch import free_ports
from tests.support.e2e.upstream import BUILD_SECONDS, tools_directory
from tests.support.e2e.waiting import wait_until

SECRET = "not-a-secret-outside-of-tests"
ACCOUNTS = {"admin": ["Admin", "Read", "Write", "List"], "host": ["Read", "Write", "List"]}
_RETENTION = """<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>
<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"""


@dataclass(frozen=True, slots=True)
class Seaweed:
    url: str
    secret_file: Path

    def request(self, method: str, path: str, body: str = "", *headers: str, account: str = "admin") -> tuple[int, str]:
        """Send a signed request, and return the status and the body."""
        md5, sha256 = (hashlib.new(name, body.encode()).digest() for name in ("md5", "sha256"))
        headers += (f"Content-MD5: {base64.b64encode(md5).decode()}", f"x-amz-content-sha256: {sha256.hex()}")
        command = ["curl", "-s", "--noproxy", "*", "-m", "30", "-w", "%{http_code}", "-X", method]
        command += ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{account}:{SECRET}", "--data-binary", body]
        command += [word for header in (*headers, "Content-Type: text/plain") for word in ("-H", header)]
        text = subprocess.run([*command, f"{self.url}/{path}"], capture_output=True, text=True, check=False).stdout
        return int(text[-3:]), text[:-3]

    def bucket(self, name: str, *, locked: bool = False) -> dict:
        """Create a bucket with Object Lock, or else one that denies deletes to `host`. Return it as a target."""
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{name}/*"}
        deny["Condition"] = {"StringEquals": {"aws:username": "host"}}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
        for request in (
            (name, "", f"x-amz-bucket-object-lock-enabled: {str(locked).lower()}"),
            (f"{name}?object-lock=", _RETENTION) if locked else (f"{name}?policy=", policy),
        ):
            status, text = self.request("PUT", *request)
            assert status in (200, 204), text
        secrets = {"secret_access_key": {"file": str(self.secret_file)}}
        return {
            "type": "s3",
            "path": f"{name}/prod",
            "options": {"provider": "Other", "endpoint": self.url, "access_key_id": "host"},
            "secrets": secrets,
            "append_only": True,
            "prune_account": {"options": {"access_key_id": "admin"}, "secrets": secrets},
        }


def _program() -> Path:
    prefix = tools_directory("conda") / "seaweedfs"
    with prefix.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (prefix / "bin/weed").exists():
            if not shutil.which("micromamba"):
                pytest.skip("SeaweedFS needs micromamba")
            command = ["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "-c", "conda-forge", "seaweedfs"]
            subprocess.run(command, check=True, timeout=BUILD_SECONDS)
    return prefix / "bin/weed"


@contextmanager
def seaweed_server(directory: Path) -> Iterator[Seaweed]:
    names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    program, ports = _program(), dict(zip(names, free_ports(len(names)), strict=True))
    identities = [
        {"name": name, "actions": actions, "credentials": [{"accessKey": name, "secretKey": SECRET}]}
        for name, actions in ACCOUNTS.items()
    ]
    (directory / "s3.json").write_text(json.dumps({"identities": identities}))
    server = Seaweed(f"http://127.0.0.1:{ports['s3.port']}", directory / "secret")
    server.secret_file.touch(0o600)
    server.secret_file.write_text(SECRET)
    flags = {**ports, "dir": ".", "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.config": "s3.json", "volume.max": 100}
    flags |= {"s3.port.iceberg": 0, "master.telemetry": "false", "master.peers": "none"}
    flags |= {"s3.localSocket": "s3.sock", "filer.localSocket": "filer.sock"}
    command = [program, "-logtostderr", "server", "-s3", *(f"-{name}={value}" for name, value in flags.items())]
    with (directory / "log").open("w") as log, subprocess.Popen(command, cwd=directory, stdout=log, stderr=log) as weed:
        try:
            wait_until(lambda: server.request("GET", "")[0] == 200, seconds=90, what="SeaweedFS responds")
            yield server
        finally:
            weed.kill()
