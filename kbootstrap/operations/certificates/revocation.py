"""`access revoke`: end the permissions of kubeconfigs."""

from dataclasses import dataclass, field, replace
from functools import partial

from kbootstrap.engine.journal import current_time
from kbootstrap.errors import Advice, CheckFailed, InvalidInput, KbootstrapError
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.operations.certificates.kubeconfig import access_needs, control_planes
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.access.enforcement import still_allowed
from kbootstrap.records.access.issued import IssuedKubeconfig
from kbootstrap.records.access.listing import UNRECORDED, record_in_history, require_records
from kbootstrap.records.access.store import Records, write_bindings, write_locally, write_to_hosts
from kbootstrap.records.request import Kind, Request
from kbootstrap.waiting import retry

PROPAGATION_SECONDS = 5
"""The timeout for all apiservers to learn of a revocation, before scaling."""


@dataclass(frozen=True, slots=True)
class Revocation:
    """The kubeconfigs of a name that are now revoked, those that still work, and the hosts that lack the record."""

    revoked: tuple[IssuedKubeconfig, ...]
    irrevocable: tuple[IssuedKubeconfig, ...]
    unrecorded: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Revoke:
    """Revokes the kubeconfigs of a user, or the one with this ID, unique user name or unique group.

    Raises InvalidInput if there is none, and CheckFailed if the revocation is recorded, but not in effect.
    """

    name: str
    request = Request(Kind.ACCESS)

    def needs(self, cluster: Cluster) -> Needs:
        return access_needs(cluster)

    def propose(self, run: Run) -> Proposal[Revocation]:
        records = require_records(run.cluster, control_planes(run))
        known = records.unexpired()
        named = [
            record for record in known if self.name in (record.user, record.id, record.identity, record.object_name)
        ]
        if not named:
            suggestion = did_you_mean(self.name, [record.user for record in known])
            hint = f"did you mean {suggestion!r}?" if suggestion else Advice(f"see {{}}; {UNRECORDED}", "access list")
            raise InvalidInput(f"no unexpired kubeconfig has the user or ID {self.name!r}", hint=hint)
        title = f"revoke the kubeconfigs of {self.name}"
        now = current_time()
        summary = Revocation(
            tuple(replace(record, revoked=record.revoked or now) for record in named if record.revocable),
            tuple(record for record in named if not record.revocable and records.state(record) == "valid"),
        )
        return Proposal(
            run,
            [action("revoke", title, partial(self._revoke, records, named, summary), reported=False)],
            summary=summary,
        )

    def _revoke(self, records: Records, named: list[IssuedKubeconfig], summary: Revocation, run: Run) -> None:
        connections, command, revoked = control_planes(run), ("access", "revoke", self.name), summary.revoked
        write_locally(run.cluster, revoked)
        stored = write_to_hosts(connections, records, revoked)
        try:
            write_bindings(connections, records, revoked)
        except KbootstrapError as error:
            record_in_history(connections, " ".join(command), len(revoked), error.message)
            raise CheckFailed(
                f"{self.name} is not revoked yet: {error.message}",
                output=error.output,
                hint=Advice("see {}; when the API works, {} or {} completes it", "status", command, "up"),
            ) from error
        if any(records.is_bound(record) or record not in named for record in revoked):
            record_in_history(connections, " ".join(command), len(revoked))
        if records.unchecked and any(record.direct for record in revoked):
            raise CheckFailed(
                f"{self.name} is not revoked yet: the apiserver of {', '.join(records.unchecked)} ignores revocations",
                hint=Advice("{} completes it; if not, see 'How revocation works' in `kbootstrap manual access`", "up"),
            )
        seconds = run.cluster.settings.timeouts.scaled(PROPAGATION_SECONDS)
        retry(lambda: self._require_enforcement(run, revoked), seconds, 0.5, CheckFailed)
        summary.unrecorded.extend(host.name for host in run.cluster.control_planes if host.name not in stored)

    def _require_enforcement(self, run: Run, revoked: tuple[IssuedKubeconfig, ...]) -> None:
        if hosts := ", ".join(still_allowed(run.cluster, control_planes(run), revoked)):
            raise CheckFailed(
                f"{self.name} is not revoked yet: the apiserver of {hosts} may still serve reads from its cache",
                hint=Advice(
                    "repair its etcd ({} shows how), or run `systemctl stop kube-apiserver` there; {} then confirms it",
                    "status",
                    ("access", "revoke", self.name),
                ),
            )
