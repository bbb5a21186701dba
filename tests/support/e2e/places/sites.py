"""What each server responds: download sites, registries, their redirect targets, and a company's mirror of them all."""

import base64
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from tests.support.e2e.places.images import Images

USER, PASSWORD = "robot", "Unmistakable-" + "0x51c9"
"""The credentials for the proxy and the mirror."""
LOGIN = f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}"
MIRROR_PATH = "/k8s/files"

_SIGNATURE = "sp=r&sig=abc%2Fdef%3D"
"""The query of a signed URL, which a client must not alter."""
_FILE_CDNS = {"dl.k8s.io": "cdn.dl.k8s.io", "github.com": "release-assets.githubusercontent.com"}
_FILE_SITES = ("api.github.com", "get.helm.sh", "charts.example")


@dataclass(frozen=True, slots=True)
class _Registry:
    name: str
    """As in image references."""
    cdn: str
    token_service: str | None = None


_DOCKER_HUB = _Registry("docker.io", "production.cloudflare.docker.com", "auth.docker.io/token")
_K8S_BACKEND, _K8S_PROJECT = "europe-west3-docker.pkg.dev", "k8s-artifacts-prod/images/"
_REGISTRIES = {
    **dict.fromkeys(("registry.k8s.io", _K8S_BACKEND), _Registry("registry.k8s.io", "cdn.registry.k8s.io")),
    **dict.fromkeys(("registry-1.docker.io", "index.docker.io"), _DOCKER_HUB),
    "ghcr.io": _Registry("ghcr.io", "pkg-containers.githubusercontent.com", "ghcr.io/token"),
    "quay.io": _Registry("quay.io", "cdn01.quay.io", "quay.io/v2/auth"),
}
_CDNS = {*_FILE_CDNS.values(), *(registry.cdn for registry in _REGISTRIES.values())}
NAMES = tuple(sorted({*_FILE_CDNS, *_FILE_SITES, *_REGISTRIES, *_CDNS, "auth.docker.io"}))
"""All hostnames that exist."""

_RESOURCE = re.compile(r"/v2/(?P<repository>.+)/(?P<kind>manifests|blobs)/(?P<name>[^/]+)")


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response."""

    status: int
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Path | bytes = b""


@dataclass(frozen=True, slots=True)
class Sites:
    """The servers' content. `files` has each file at HOST/PATH."""

    files: Path
    images: Images

    def respond(self, host: str, target: str, authorization: str | None) -> Response:
        """The response to a GET request. A host that is not in NAMES is the mirror."""
        _, _, path, query, _ = urlsplit(target)
        if host not in NAMES:
            return self._mirror(path, authorization)
        if host in _CDNS:  # like S3, it refuses a second kind of authentication
            return self._cdn(host, path) if query.startswith(_SIGNATURE) and not authorization else Response(400)
        if any(host + path == registry.token_service for registry in _REGISTRIES.values()):
            token = _token(parse_qs(query).get("scope", [""])[0])
            return Response(200, {"Content-Type": "application/json"}, json.dumps({"token": token}).encode())
        if host in _REGISTRIES:
            return self._registry(host, path, authorization)
        response = self._file(f"/{host}{path}")
        if host in _FILE_CDNS and response.status == 200:
            return Response(302, {"Location": f"https://{_FILE_CDNS[host]}/{host}{path}?{_SIGNATURE}"})
        return response

    def _cdn(self, host: str, path: str) -> Response:
        return self._file(path) if host in _FILE_CDNS.values() else self._blob(path[1:])

    def _registry(self, host: str, path: str, authorization: str | None) -> Response:
        registry, wanted = _REGISTRIES[host], _RESOURCE.fullmatch(path)
        scope = f"repository:{wanted['repository']}:pull" if wanted else ""
        if registry.token_service and authorization != f"Bearer {_token(scope)}":
            challenge = f'Bearer realm="https://{registry.token_service}",service="{registry.name}"'
            return Response(401, {"WWW-Authenticate": f'{challenge},scope="{scope}"' if scope else challenge})
        if wanted is None:
            return Response(200 if path == "/v2/" else 404)
        if wanted["kind"] == "blobs":
            return Response(307, {"Location": f"https://{registry.cdn}/{wanted['name']}?{_SIGNATURE}"})
        if host == "registry.k8s.io":
            return Response(307, {"Location": f"https://{_K8S_BACKEND}/v2/{_K8S_PROJECT}{path.removeprefix('/v2/')}"})
        repository = wanted["repository"].removeprefix(_K8S_PROJECT)
        return self._blob(self.images.resolve(f"{registry.name}/{repository}:{wanted['name']}") or wanted["name"])

    def _mirror(self, path: str, authorization: str | None) -> Response:
        if authorization != LOGIN:
            return Response(401, {"WWW-Authenticate": 'Basic realm="mirror"'})
        if path.startswith(MIRROR_PATH):
            return self._file(path.removeprefix(MIRROR_PATH))
        if wanted := _RESOURCE.fullmatch(path):
            references = (f"{one.name}/{wanted['repository']}:{wanted['name']}" for one in _REGISTRIES.values())
            return self._blob(next(filter(None, map(self.images.resolve, references)), wanted["name"]))
        return Response(200 if path == "/v2/" else 404)

    def _file(self, path: str) -> Response:
        file = self.files / path.lstrip("/")
        if ".." in file.parts or not file.is_file():
            return Response(404)
        return Response(200, {"Content-Type": "application/octet-stream"}, file)

    def _blob(self, digest: str) -> Response:
        if found := self.images.blob(digest):
            return Response(200, {"Content-Type": found[1], "Docker-Content-Digest": digest}, found[0])
        return Response(404)


def _token(scope: str) -> str:
    return f"token-{scope.encode().hex()}"
