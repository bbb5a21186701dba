"""`kubeconfig`: issue a user's kubeconfig, signed by the cluster CA on the hosts."""

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial

from kbootstrap.components.cluster.admin import ADMIN_GROUP
from kbootstrap.engine.journal import current_time
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import Advice, CheckFailed, HostsFailed, KbootstrapError
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.keys import public_key_of
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.pki.pem import first_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.records.access.issued import COMMON_NAME_BYTES, ID_BYTES, IssuedKubeconfig
from kbootstrap.records.access.listing import record_in_history
from kbootstrap.records.access.store import Records, read_records, write_bindings, write_to_hosts
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import Connection


@dataclass(frozen=True, slots=True)
class KubeconfigOptions:
    """The RBAC user and groups that a kubeconfig is for, and its lifetime.

    `name` overrides the inventory's cluster name in the kubeconfig. Each of the `namespaces` gets a context.
    `admin` and `revocable` are as in IssuedKubeconfig. `label` replaces `user` in the entries of an irrevocable one.
    """

    user: str
    groups: tuple[str, ...]
    lifetime: timedelta
    name: str | None = None
    namespaces: tuple[str, ...] = ()
    admin: bool = False
    revocable: bool = True
    label: str | None = None


def access_needs(cluster: Cluster) -> Needs:
    """Return the needs of a change to a user's access: any one control-plane host, even a drained one, and no lock."""
    names = [host.name for host in cluster.hosts]
    return Needs(("control-plane",), optional=names, including=names, if_lost=None, lock=False)


def control_planes(run: Run) -> dict[str, Connection]:
    """Return the connections to the reachable control-plane hosts. Raises HostsFailed if there is none."""
    connections = {
        name: connection for name, connection in run.connections.items() if run.cluster.host(name).is_control_plane
    }
    if not connections:
        raise HostsFailed("no control-plane host can be reached", [*run.unreachable.values()])
    return connections


@dataclass(frozen=True, slots=True)
class IssueKubeconfig:
    """Issues a kubeconfig, and passes its text to `deliver`. It is revoked if that fails.

    It needs only SSH to one host. If the API is down, a revocable one gets its permissions from the next `up`.
    The summary is the text and its record.
    """

    options: KubeconfigOptions
    deliver: Callable[[str], object] = lambda _text: None
    request = Request(Kind.ACCESS)

    def needs(self, cluster: Cluster) -> Needs:
        return access_needs(cluster)

    def propose(self, run: Run) -> Proposal[tuple[str, IssuedKubeconfig]]:
        ca, records = find_ca(control_planes(run)), read_records(run.cluster, control_planes(run))
        obstacle = _why_not_direct(run.cluster, records, self.options.user)
        issued, record = make_kubeconfig(run.cluster, ca, self.options, direct=obstacle is None)
        if record.impersonates:
            text = "this kubeconfig works in kubectl and Helm, but not in clients that ignore `as`, such as Python's"
            run.emit(Note(f"{text}: {obstacle}", level="warning"))
        title = f"issue a kubeconfig for {self.options.user}"
        return Proposal(
            run,
            [action("issue", title, partial(self._issue, records, issued, record), reported=False)],
            summary=(issued, record),
        )

    def _issue(self, records: Records, text: str, record: IssuedKubeconfig, run: Run) -> None:
        connections, emit = control_planes(run), run.emit
        if record.revocable:
            try:
                write_bindings(connections, records, [record])
            except KbootstrapError as error:
                record, reason = replace(record, deferred=True), error.last_line
                warning = "this kubeconfig works only after the next `kbootstrap up`; --break-glass does not need that"
                emit(Note(f"{reason}: {warning}", level="warning"))
        try:
            self.deliver(text)
        except KbootstrapError:
            if record.revocable:
                with suppress(KbootstrapError):  # nobody has its key in any case
                    write_bindings(connections, records, [replace(record, revoked=current_time())])
            raise
        if not write_to_hosts(connections, records, [record]):
            emit(Note("the kubeconfig is recorded on no host: are their disks full?", level="warning"))
        if not record.revocable:
            with suppress(KbootstrapError):
                write_bindings(connections, records, [record])
            flag = "--break-glass" if ADMIN_GROUP in record.groups else "--irrevocable"
            record_in_history(connections, f"kubeconfig {flag} --user {record.user} (until {record.expires})", 1)


def _why_not_direct(cluster: Cluster, records: Records, user: str) -> str | None:
    """Return why a revocable certificate cannot name the user, if so. Every apiserver must check for revocations."""
    if len(user.encode()) > COMMON_NAME_BYTES:
        return f"the user name has more than {COMMON_NAME_BYTES} bytes"
    if records.unchecked:
        return f"the apiserver of {', '.join(records.unchecked)} lacks the check for revocations that `up` installs"
    unread = [host.name for host in cluster.control_planes if host.name not in records.on_hosts]
    if unread and not any(record.direct for record in records.merged):  # which proves that all hosts have the check
        return f"{', '.join(unread)} could not be read, and may lack the check for revocations"
    return None


def server_url(cluster: Cluster) -> str:
    """Return the address of the API in a user's kubeconfig."""
    return f"https://{cluster.endpoint_host}:{cluster.settings.endpoint.port}"


def make_kubeconfig(
    cluster: Cluster, ca: CA, options: KubeconfigOptions, *, direct: bool
) -> tuple[str, IssuedKubeconfig]:
    """Create a kubeconfig for the cluster's endpoint with a new client certificate, and its record.

    `direct` tells whether the certificate of a revocable one may name a user who is no administrator.

    The user entry includes the cluster name, because every cluster has a kubernetes-admin and kubectl uses the first
    of several entries with the same name.
    """
    name, label = options.name or cluster.name, options.label or options.user
    record = IssuedKubeconfig(
        id=secrets.token_hex(ID_BYTES),
        user=options.user,
        groups=options.groups,
        admin=options.admin,
        revocable=options.revocable,
        issued=current_time(),
        issued_by=new_owner("kubeconfig").who,
        expires="",
        ca_key=key_ids(public_key_of(ca.key))[0],
        direct=direct and options.revocable and not options.admin,
    )
    spec = CertificateSpec(record.identity, record.certificate_groups, client=True)
    certificate, key = issue_certificate(ca, spec, datetime.now(UTC), options.lifetime / timedelta(days=1))
    text = kubeconfig_text(
        server_url=server_url(cluster),
        cluster_name=name,
        user=label,
        entry=f"{label}@{name}",
        ca=ca.certificate,
        certificate=certificate,
        key=key,
        namespaces=options.namespaces,
        as_groups=options.groups if record.impersonates else None,
    )
    return text, replace(record, expires=first_certificate(certificate).not_valid_after_utc.isoformat())


def find_ca(connections: Mapping[str, Connection]) -> CA:
    """Read the cluster CA from the first control-plane host that has it. Raises CheckFailed if none has."""
    certificate, key = PathState(paths.CA_CERTIFICATE), PathState(paths.CA_KEY)
    for connection in connections.values():
        facts = read_facts(connection, (certificate, key))
        ca = CA(facts[certificate].content, facts[key].content)
        with suppress(ValueError):  # missing or damaged here; another host may have it
            if ca.signer:
                return ca
    raise CheckFailed(
        "no control-plane host has the cluster CA",
        hint=Advice("if the cluster does not exist yet, create it with {}", "up"),
    )
