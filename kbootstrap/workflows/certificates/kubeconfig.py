"""`kubeconfig`: issue a user's kubeconfig, signed by the cluster CA on the hosts."""

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from kbootstrap.components.cluster.admin import ADMIN_GROUP
from kbootstrap.engine.journal import current_time
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import Advice, CheckFailed, HostsFailed, KbootstrapError
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.keys import public_key_of
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.pki.pem import first_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.access.issued import ID_BYTES, IssuedKubeconfig, identity_of
from kbootstrap.workflows.access.operations import record_in_history
from kbootstrap.workflows.access.store import read_records, write_bindings, write_to_hosts
from kbootstrap.workflows.operation.proposal import Proposal, action
from kbootstrap.workflows.operation.request import Kind, Needs, Request
from kbootstrap.workflows.operation.run import Run


@dataclass(frozen=True, slots=True)
class KubeconfigOptions:
    """The RBAC user and groups that a kubeconfig is for, and its lifetime.

    `name` overrides the inventory's cluster name in the kubeconfig. Each of the `namespaces` gets a context.
    `admin` and `revocable` are as in IssuedKubeconfig.
    """

    user: str
    groups: tuple[str, ...]
    lifetime: timedelta
    name: str | None = None
    namespaces: tuple[str, ...] = ()
    admin: bool = False
    revocable: bool = True


def access_needs(cluster: Cluster) -> Needs:
    """Return the needs of a change to a user's access: any one control-plane host, even a drained one, and no lock."""
    names = [host.name for host in cluster.hosts]
    return Needs(("control-plane",), optional=names, including=names, if_lost=None, lock=False)


def control_planes(run: Run) -> dict[str, Connection]:
    """Return the connections to the reachable control-plane hosts. Raises HostsFailed if there is none."""
    found = {name: one for name, one in run.connections.items() if run.cluster.host(name).is_control_plane}
    if not found:
        raise HostsFailed("no control-plane host can be reached", [*run.unreachable.values()])
    return found


@dataclass(slots=True)
class IssueKubeconfig:
    """Issues a kubeconfig, and passes its text to `deliver`. It is revoked if that fails.

    It needs only SSH to one host. If the API is down, a revocable one gets its permissions from the next `up`.
    """

    options: KubeconfigOptions
    deliver: Callable[[str], object] = lambda _text: None
    text: str = field(init=False, repr=False)
    record: IssuedKubeconfig = field(init=False)
    request = Request(Kind.ACCESS)

    def needs(self, cluster: Cluster) -> Needs:
        return access_needs(cluster)

    def propose(self, run: Run) -> Proposal:
        self.text, self.record = make_kubeconfig(run.cluster, find_ca(control_planes(run)), self.options)
        title = f"issue a kubeconfig for {self.options.user}"
        return Proposal([action(run, "issue", title, lambda: self._issue(run), reported=False)])

    def _issue(self, run: Run) -> None:
        cluster, connections, record, emit = run.cluster, control_planes(run), self.record, run.emit
        found = read_records(cluster, connections)
        if record.revocable:
            try:
                write_bindings(connections, found, [record])
            except KbootstrapError as error:
                record, reason = replace(record, deferred=True), (error.output or error.message).splitlines()[-1]
                warning = "this kubeconfig works only after the next `kbootstrap up`; --break-glass does not need that"
                emit(Note(f"{reason}: {warning}", level="warning"))
        try:
            self.deliver(self.text)
        except KbootstrapError:
            if record.revocable:
                with suppress(KbootstrapError):  # nobody has its key in any case
                    write_bindings(connections, found, [replace(record, revoked=current_time())])
            raise
        if not write_to_hosts(connections, found, [record]):
            emit(Note("the kubeconfig is recorded on no host: are their disks full?", level="warning"))
        if not record.revocable:
            with suppress(KbootstrapError):
                write_bindings(connections, found, [record])
            flag = "--break-glass" if ADMIN_GROUP in record.groups else "--irrevocable"
            record_in_history(connections, f"kubeconfig {flag} --user {record.user} (until {record.expires})", 1)


def make_kubeconfig(cluster: Cluster, ca: CA, options: KubeconfigOptions) -> tuple[str, IssuedKubeconfig]:
    """Create a kubeconfig for the cluster's endpoint with a new client certificate, and its record.

    The user entry includes the cluster name, because every cluster has a kubernetes-admin and kubectl uses the first
    of several entries with the same name.
    """
    name, new_id = options.name or cluster.name, secrets.token_hex(ID_BYTES)
    subject = (identity_of(options.user, new_id), ()) if options.revocable else (options.user, options.groups)
    days = options.lifetime / timedelta(days=1)
    certificate, key = issue_certificate(ca, CertificateSpec(*subject, client=True), datetime.now(UTC), days)
    record = IssuedKubeconfig(
        id=new_id,
        user=options.user,
        groups=options.groups,
        admin=options.admin,
        revocable=options.revocable,
        issued=current_time(),
        issued_by=new_owner("kubeconfig").who,
        expires=first_certificate(certificate).not_valid_after_utc.isoformat(),
        ca_key=key_ids(public_key_of(ca.key))[0],
    )
    text = kubeconfig_text(
        server_url=f"https://{cluster.endpoint_host}:{cluster.settings.endpoint.port}",
        cluster_name=name,
        user=options.user,
        entry=f"{options.user}@{name}",
        ca=ca.certificate,
        certificate=certificate,
        key=key,
        namespaces=options.namespaces,
        as_groups=options.groups if options.revocable and not options.admin else None,
    )
    return text, record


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
