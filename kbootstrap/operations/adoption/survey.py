"""Read a kubeadm cluster, and derive its inventory and keys for kbootstrap. Changes nothing.

A host's previous configuration is read from the copy that its turn makes first, so a resumed run derives the same
inventory.
"""

import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from kbootstrap.checks import endpoints
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.errors import Advice, InvalidInput, PreflightFailed, Problem
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.health import Health
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import PathState
from kbootstrap.grouping import grouped, named
from kbootstrap.health.status.foreign import is_unencrypted
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import KUBEADM, ClusterKey
from kbootstrap.layouts.objects import KubeadmObjects
from kbootstrap.layouts.setup import ADOPTION, IN_ADOPTION, HostSetup
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.load import load_document
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.document import parse_document
from kbootstrap.operations.adoption.discover import to_yaml
from kbootstrap.operations.adoption.findings import Draft, Findings
from kbootstrap.operations.adoption.local_files import write_files
from kbootstrap.operations.adoption.obstacles import (
    cluster_obstacles,
    host_obstacles,
    object_obstacles,
    obstacle,
    setting_of,
)
from kbootstrap.operations.adoption.translation import Translation
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.certificate import parse_certificates
from kbootstrap.pki.encryption import SECRETS
from kbootstrap.pki.recover import PKI_PATHS, PkiScan, recover_pki
from kbootstrap.pki.rotation import parse_valid
from kbootstrap.planning.initial_facts import facts_of, gather_initial_facts
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

HEADER = (
    "# Written by `kbootstrap adopt`, with the settings that kubeadm had; see `kbootstrap manual kubeadm adoption`.\n"
)
DONE = ADOPTION / "done"
IS_DONE = Succeeds(sh(t"[ -e {DONE} ]"))
SAVED_ETCD_KEY = ADOPTION / "etcd-ca.key"
"""An external etcd's CA key is found through the flags of its member, which the host's turn replaces."""

_ETCD_CA, _ETCD_KEY = ClusterKey(paths.ETCD_CA_CERTIFICATE), ClusterKey(paths.ETCD_CA_KEY)
_SERVING = PathState(kube_apiserver.SERVING.with_suffix(".crt"))
_ENCRYPTION = ClusterKey(paths.ENCRYPTION_CONFIG)
_OBJECTS = KubeadmObjects()


@dataclass(frozen=True, slots=True)
class Survey:
    """A cluster that can be adopted. `adopted` is what it becomes, and its `inventory` the text of that."""

    adopted: Cluster
    draft: Draft = field(repr=False)
    pki: Pki = field(repr=False)
    facts: Mapping[str, Facts] = field(repr=False)

    def hosts_with(self, fact: Succeeds) -> list[str]:
        """The names of the hosts on which IN_ADOPTION or IS_DONE holds."""
        return [name for name, facts in self.facts.items() if facts[fact]]


def survey(
    cluster: Cluster,
    path: Path,
    scratch: Path,
    connections: Mapping[str, Connection],
    discarded: Collection[str],
    emit: Sink,
) -> Survey:
    """Read all hosts. Raises PreflightFailed with everything that prevents the adoption.

    `path` is the inventory's. Until that is replaced, the copies of the hosts' files are in the directory `scratch`.
    """
    obstacles = [*cluster_obstacles(cluster)]
    if layout_of(cluster) != KUBEADM:
        raise _refusal(obstacles)
    gathered = gather_initial_facts(cluster, connections, {host.name: _facts(cluster, host) for host in cluster.hosts})
    facts = facts_of(gathered)
    findings = _findings(cluster, facts)
    translation = Translation(cluster, findings, discarded, Path(f"{path.stem}.files"))
    temporary = Translation(cluster, findings, discarded, scratch)
    written = parse_document(cluster.inventory, path).value
    final, text = (HEADER + to_yaml(draft.inventory(written)) for draft in (translation, temporary))
    write_files(scratch, temporary.files)
    obstacles += [*object_obstacles(cluster, findings.objects), *translation.obstacles]
    obstacles += [
        problem for host in cluster.hosts for problem in host_obstacles(cluster, host, findings.setups[host.name])
    ]
    if not any(_etcd_key(facts[host.name]) for host in cluster.hosts if host.is_etcd or host.is_control_plane):
        remedy = f"copy it to {paths.ETCD_CA_KEY} on a control-plane host"
        obstacles.append(
            obstacle("no host has the key of etcd's CA, with which kbootstrap issues certificates", remedy)
        )
    obstacles = [problem for problem in obstacles if not problem.location or setting_of(problem) not in discarded]
    try:
        document = parse_document(text, path.with_name(f"{path.name} (as adopted)"))
        adopted = load_document(document, environ=os.environ, known=None, local=True, emit=emit)
    except InvalidInput as error:
        raise _refusal([*obstacles, *(_invalid(problem, text) for problem in error.problems)]) from None
    if obstacles:
        raise _refusal(obstacles)
    return Survey(replace(adopted, inventory=final, forks=cluster.forks), translation, _pki(cluster, facts), facts)


def apiserver_health(cluster: Cluster, host: Host) -> Health:
    """Return the fact that tells whether a control-plane host's apiserver is ready."""
    return Health(endpoints.apiserver(cluster, host), paths.CA_CERTIFICATE)


def _facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    facts: list[Fact[Any]] = [HostSetup(), IN_ADOPTION, IS_DONE]
    if host.is_control_plane or host.is_etcd:
        facts += (_ETCD_CA, _ETCD_KEY, PathState(paths.ETCD_CA_KEY), PathState(SAVED_ETCD_KEY))
    facts += (_OBJECTS, _SERVING, _ENCRYPTION, apiserver_health(cluster, host)) if host.is_control_plane else ()
    return [*facts, KUBEADM.etcd_status] if host.is_etcd else facts


def _etcd_key(facts: Facts) -> bytes:
    return facts[_ETCD_KEY] or facts[PathState(SAVED_ETCD_KEY)].content or facts[PathState(paths.ETCD_CA_KEY)].content


def _findings(cluster: Cluster, facts: Mapping[str, Facts]) -> Findings:
    control_planes = [facts[host.name] for host in cluster.control_planes]
    objects = next(filter(None, (facts[_OBJECTS] for facts in control_planes)), None)
    members = [member for host in cluster.etcd_members if (member := facts[host.name][KUBEADM.etcd_status])]
    if objects is None or not members:
        hint = Advice("if an adoption was interrupted, {} reverts it; else {} shows why", "adopt --undo", "status")
        raise PreflightFailed("the API or etcd does not respond", hint=hint)
    specs = [leaf.spec for facts in control_planes for leaf in parse_certificates(facts[_SERVING].content)[:1]]
    encryption = {host.name: facts[host.name][_ENCRYPTION] for host in cluster.control_planes}
    configs = parse_valid(encryption)
    writers = (provider for config in configs.values() for provider in config.providers(SECRETS)[:1])
    return Findings(
        kms=next((writer.kms for writer in writers if writer.kms and writer.api_version == "v2"), None),
        setups={name: facts[HostSetup()] for name, facts in facts.items()},
        objects=objects,
        etcd=str(max(Version.parse(member.version) for member in members)),
        names={str(name) for spec in specs for name in (*spec.names, *spec.addresses)},
        is_encrypted=any(content and not is_unencrypted(content) for content in encryption.values()),
    )


def _pki(cluster: Cluster, facts_by_host: Mapping[str, Facts]) -> Pki:
    """Return the cluster's keys, with the encryption keys of all apiservers. Raises PkiUnusable."""
    files, stored = {}, {}
    for host in cluster.control_planes:
        facts = facts_by_host[host.name]
        files[host.name] = {path: facts[PathState(path)].content for path in PKI_PATHS}
        stored[host.name] = files[host.name][paths.ENCRYPTION_CONFIG]
        files[host.name][paths.ENCRYPTION_CONFIG] = facts[_ENCRYPTION] or stored[host.name]
    for name in (host.name for host in (*cluster.control_planes, *cluster.etcd_members)):
        pair = {
            paths.ETCD_CA_CERTIFICATE: facts_by_host[name][_ETCD_CA],
            paths.ETCD_CA_KEY: _etcd_key(facts_by_host[name]),
        }
        files[name] = files.get(name, {}) | pair
    remnants = dict.fromkeys(files, (str(paths.PKI),))  # never generate a key that is missing
    pki = recover_pki(PkiScan(files, remnants, former_configs=stored), cluster.name, datetime.now(UTC), 1)
    assert pki is not None  # noqa: S101 - with remnants, it raises instead
    return pki


def _invalid(problem: Problem, text: str) -> Problem:
    """Convert a validation error of the derived inventory, which is in no file yet."""
    line = text.splitlines()[problem.line - 1].strip() if problem.line else ""
    remedy = f"{problem.hint or 'correct it'}; `--discard DAEMON:NAME` leaves out a flag or a configuration key"
    return obstacle(f"the inventory would have `{line}`: {problem.message}", remedy)


def _refusal(obstacles: Sequence[Problem]) -> PreflightFailed:
    problems = [
        replace(same[0], where=named(problem.where for problem in same if problem.where))
        for same in grouped(obstacles, lambda problem: (problem.message, problem.hint)).values()
    ]
    return PreflightFailed("kbootstrap cannot express all settings of this cluster", problems)
