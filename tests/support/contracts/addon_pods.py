"""The containers of an add-on's pod as local processes, with the rendered arguments and files."""

import base64
import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.cluster.secret_values import secret_data
from kbootstrap.model.objects.manifests import Object
from tests.support.contracts.cached import programs
from tests.support.image_archive import read_file
from tests.support.ssh.server import free_port

PORTS = (8428, 8880, 9093, 9428)


@dataclass(frozen=True)
class LocalPod:
    """A pod at an address of 127.0.0.0/8. All pods share 127.0.0.1, so each has other ports in place of PORTS."""

    address: str
    ports: dict[int, int]
    directory: Path

    def url(self, port: int, path: str) -> str:
        return f"http://{self.address}:{self.ports[port]}{path}"

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()


@contextmanager
def running(
    objects: Sequence[Object], name: str, containers: Sequence[str], address: str, directory: Path, **replaced: str
) -> Iterator[LocalPod]:
    """Run some containers of the StatefulSet `name`. `replaced` has further texts to replace in their arguments."""
    secrets = {item["metadata"]["name"]: secret_data(item) for item in objects if item["kind"] == "Secret"}
    [workload] = (item for item in objects if (item["kind"], item["metadata"]["name"]) == ("StatefulSet", name))
    spec = workload["spec"]["template"]["spec"]
    pod = LocalPod(address, {port: free_port() for port in PORTS}, directory)

    def localized(text: str) -> str:
        for old, new in {**replaced, "$(POD_IP)": address}.items():
            text = text.replace(old, new)
        return re.sub(r"(?<=:)\d{4}\b", lambda port: str(pod.ports.get(int(port[0]), port[0])), text)

    for volume in spec["volumes"]:
        (directory / volume["name"]).mkdir(parents=True)
        for key, value in secrets.get(volume.get("secret", {}).get("secretName"), {}).items():
            (directory / volume["name"] / key).write_text(localized(base64.b64decode(value).decode()))
    with ExitStack() as stack:
        log = stack.enter_context((directory / "log").open("w"))
        for container in (one for one in spec["containers"] if one["name"] in containers):
            arguments = [localized(word) for word in container["args"] if not word.startswith("--promscrape")]
            for mount in container["volumeMounts"]:
                arguments = [
                    word.replace(f"={mount['mountPath']}", f"={directory / mount['name']}") for word in arguments
                ]
            command = [_binary(container["image"], directory), *arguments]
            process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(process.kill)
        yield pod


def _binary(image: str, directory: Path) -> Path:
    """Extract the binary of the newest cached version of an image."""
    name = image.rpartition("/")[2].partition(":")[0]
    if not (binary := directory / f"{name}.bin").exists():
        path = Path(load_catalogue().projects[name].image.path)
        binary.write_bytes(read_file(next(iter(programs(name).values())), path.name))
        binary.chmod(0o755)
    return binary
