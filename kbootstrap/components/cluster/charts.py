"""Helm charts of the inventory: installed, upgraded and uninstalled by Helm on the first control-plane host.

Helm on the control machine fetches and renders charts, because the HTTP proxy and the user's credentials are there.
Installation runs on a host, which has access to the API and the admin kubeconfig.
"""

import base64
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import HELM
from kbootstrap.components.cluster.changes import (
    CRD,
    HOLDS_DATA,
    SECRET,
    STATEFUL_SET,
    VOLUME,
    describe_change,
    describe_deletion,
    update_loss,
)
from kbootstrap.components.cluster.chart_drift import MANAGER, ReleaseDrift, belongs_to
from kbootstrap.components.cluster.deletions import Deletions
from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.components.cluster.secret_values import overwrite_loss, secret_data
from kbootstrap.components.cluster.webhooks import WEBHOOK_SECONDS, await_webhooks
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.pods import PodErrors
from kbootstrap.facts.kubernetes.releases import (
    CHART_LABEL,
    CONTENT_LABEL,
    DEPLOYED,
    ReleaseKey,
    Revision,
    known_releases,
    latest_revisions,
)
from kbootstrap.grouping import grouped
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.model.objects.manifests import DEFAULT_NAMESPACE, Object, ObjectKey, in_namespace
from kbootstrap.model.validation.chart_files import Archive
from kbootstrap.shell import Script, heredoc, joined, quote, sh
from kbootstrap.steps.step import Change, FollowUpStep, Paths, Step, fingerprint
from kbootstrap.transport.timeouts import scaled

DIRECTORY = PurePosixPath("/run/kbootstrap/helm")
"""Helm's working directory on the host. It may hold passwords, so it is in memory and exists only while Helm runs."""

_PREAMBLE = sh(t"""\
umask 077; rm -rf {DIRECTORY}; mkdir -p {DIRECTORY}
trap 'rm -rf {DIRECTORY}' EXIT; trap 'exit 1' HUP INT TERM
helm() {{ HOME={DIRECTORY} {HELM.path()} --kubeconfig={ADMIN_CONF} "$@" >/dev/null; }}""")


POLICY, KEEP = "helm.sh/resource-policy", "keep"
"""The annotation of an object that Helm does not delete."""

REMOVAL_SECONDS = 300
"""Timeout for deleting all objects of a release."""

Objects = Mapping[ObjectKey, Object]


def release_steps(ctx: HostContext, *, of_pod_network: bool) -> list[Step]:
    """Return the steps for the pod network's release, or for all others. Helm is delivered with the first of them."""
    name = ctx.cluster.settings.network.cni_entry
    due = {step.key: step for step in ctx.charts if isinstance(step, Release | Uninstall)}
    own = {key for key in (*due, *(revision.key for revision in deployed_revisions(ctx))) if key.name == name}
    drift = (
        revision
        for revision in deployed_revisions(ctx)
        if revision.key not in due and (revision.key in own) is of_pod_network
    )
    steps = [step for key, step in due.items() if (key in own) is of_pod_network]
    needs_helm = steps and (of_pod_network or own.isdisjoint(due))
    return [*map(ReleaseDrift, drift), *(HELM.install(ctx) if needs_helm else ()), *steps]


def deployed_revisions(ctx: HostContext) -> list[Revision]:
    """The deployed revisions of the Helm releases that kbootstrap has installed."""
    known = latest_revisions(known_releases({ctx.host.name: ctx.facts})).values()
    return [revision for revision in known if revision.entry and revision.status == DEPLOYED]


@dataclass(frozen=True, slots=True)
class PackedChart:
    """A chart archive with its values, as passed to Helm."""

    key: ReleaseKey
    chart: Archive
    values: tuple[bytes, ...] = field(repr=False)
    wait: bool
    seconds: int

    @property
    def files(self) -> Mapping[str, bytes]:
        """The contents of the chart archive and the values files, by the file names that are passed to Helm."""
        return {"chart.tgz": self.chart.content, **{f"{number}.yaml": text for number, text in enumerate(self.values)}}

    def arguments(self, directory: object) -> list[str]:
        """Helm's arguments for this release, with its files in the directory `directory`."""
        chart, *values = (f"{directory}/{name}" for name in self.files)
        return [self.key.name, chart, f"--namespace={self.key.namespace}", *(f"--values={file}" for file in values)]

    @property
    def digest(self) -> str:
        """A digest of the chart's files and values. Not of the archive, whose file order and timestamps vary."""
        files = (part for file in sorted(self.chart.files.items()) for part in file)
        return fingerprint(fingerprint(*files), *self.values)[:16]

    def label(self, number: int) -> str:
        """The value of the Helm release label that marks revision `number` as made from this chart and its values."""
        return f"{self.digest}.{number}"

    def is_installed(self, newest: Revision | None) -> bool:
        """Whether `newest`, the latest Helm revision, is deployed and was made from this chart and its values."""
        return newest is not None and newest.status == DEPLOYED and newest.content == self.label(newest.number)


@dataclass(frozen=True, slots=True)
class Release(FollowUpStep):
    """A step that installs or upgrades a Helm release.

    `stuck` is the Secret of an interrupted revision. `is_known` is whether the API was queried for the current state.
    """

    packed: PackedChart
    newest: Revision | None
    before: Objects = field(repr=False)
    after: Objects = field(repr=False)
    stuck: Object | None = field(default=None, repr=False)
    is_known: bool = True

    @property
    def key(self) -> ReleaseKey:
        return self.packed.key

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def follow_up(self, facts: Facts) -> Sequence[Fact[Any]]:
        lookup = Lookup(facts, self.key.namespace)
        self._change(lookup)
        return lookup.unread

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        return self._change(Lookup(facts, self.key.namespace))

    def _change(self, lookup: Lookup) -> Change:
        packed, chart = self.packed, self.packed.chart
        dropped = {key: item for key, item in self.before.items() if key not in self.after}
        staying = {lookup.path(item) for item in self.after.values()} - {None} if dropped else set()
        # An upgrade honors the annotation of the live object, not the one in the release.
        deleted = {
            key: item
            for key, item in dropped.items()
            if lookup.path(item) not in staying and not _is_kept(lookup.live(item) or item)
        }
        losses = [*filter(None, (*map(Deletions(lookup).loss, deleted.values()), *self._update_losses(lookup)))]
        verb, source = ("upgrade", "to") if self.newest and self.newest.is_installed else ("install", "from")
        return Change(
            title="; ".join((f"{verb} {packed.key} {source} {chart.name} {chart.version}", *losses)),
            script=joined((_PREAMBLE, *self._script(self._protected(lookup)))),
            fingerprint=fingerprint("release", packed.key, packed.digest),
            diff="\n".join((*self._differences(), *map(describe_deletion, deleted))) or "its objects are unchanged",
            extra_seconds=WEBHOOK_SECONDS + packed.seconds,
            losses=tuple(f"{verb} the release {packed.key}, and so {loss}" for loss in losses),
            evidence=PodErrors((f"/api/v1/namespaces/{packed.key.namespace}/pods",)),
        )

    def _update_losses(self, lookup: Lookup) -> Iterator[str | None]:
        """Yield the loss of each object that Helm updates or adopts. It refuses those that belong to no release."""
        for key, item in self.after.items():
            if key[:2] not in (SECRET, STATEFUL_SET, VOLUME) or (response := lookup.get(item)).is_missing:
                continue
            before, live = self.before.get(key), lookup.live(item)
            if live and (before or belongs_to(live, self.key)):
                yield overwrite_loss(live, item, before, MANAGER) or update_loss(live, item, before)
            elif not response.ok and self.is_known and secret_data(item):
                yield f"overwrite any changed values of {key}, which could not be read"
            elif before:
                yield update_loss(before, item, before)

    def _protected(self, lookup: Lookup) -> list[ObjectKey]:
        """The namespaces, CRDs, PVCs and PVs to protect from Helm during an upgrade, as the plan expects them to stay.

        A chart that uses Helm's `lookup` function may render differently in the cluster than it did for the plan.
        """
        expected = (item for key, item in self.after.items() if key[:2] in HOLDS_DATA and key in self.before)
        objects = (lookup.live(item) for item in expected if not _is_kept(item))
        return [ObjectKey.of(live) for live in objects if live and not _is_kept(live)]

    def _differences(self) -> Iterator[str]:
        for key, item in self.after.items():
            if item != self.before.get(key):
                yield describe_change(key, self.before[key], item) if key in self.before else f"create {key}"

    def _script(self, protected: Sequence[ObjectKey]) -> Iterator[Script]:
        packed, release = self.packed, self.packed.key
        namespace = f"--namespace={release.namespace}"
        if not self.is_known:
            secrets = sh(t"get secrets {namespace} --selector=owner=helm,name={release.name}")
            foreign = kubectl(sh(t"{secrets},'!{CHART_LABEL}' --output=name"))
            yield sh(t"""\
if [ -n "$({foreign})" ]; then
  echo '{release} was not installed by kbootstrap: run `kbootstrap plan` for details' >&2; exit 1
fi""")
            labels = (f"{{.metadata.labels.{name}}}" for name in ("status", CONTENT_LABEL.replace(".", "\\.")))
            output = f"--output=jsonpath={{range .items[*]}}{' '.join(labels)}{{end}}"
            revisions = kubectl(sh(t"{secrets},'status notin (superseded,uninstalled)' {output}"))
            # The user has not seen what the upgrade of a release that the plan did not know about would delete.
            yield sh(t"""\
installed=$({revisions})
case $installed in
  '') ;;
  '{DEPLOYED} {packed.digest}.'*[0-9]) exit 0 ;;
  *) tell '{release} is not upgraded, as the API was down when the plan was made: run `kbootstrap up` again'; exit 0 ;;
esac""")
        changed = (item for key, item in self.after.items() if item != self.before.get(key) and key[:2] != CRD)
        yield from await_webhooks([in_namespace(item, packed.key.namespace) for item in changed], MANAGER)
        if self.stuck is not None:
            yield _write_file("stuck.json", json.dumps(self.stuck).encode())
            yield kubectl(sh(t"replace --filename={DIRECTORY}/stuck.json >/dev/null"))
        yield from (_write_file(name, content) for name, content in packed.files.items())
        number = self.newest.number + 1 if self.newest else 1
        options = (
            sh(t"--install --create-namespace --reset-values --hide-notes"),
            sh(t"--server-side=true --force-conflicts"),  # else a field that an autoscaler has set fails the upgrade
            sh(t"--labels={CHART_LABEL}={packed.key.name},{CONTENT_LABEL}={packed.label(number)}"),
            sh(t"--timeout={scaled(packed.seconds)}s {sh(t'--wait') if packed.wait else Script()}"),
        )
        command = joined((*map(quote, packed.arguments(DIRECTORY)), *options), " ")
        yield from _annotate(protected, f"{POLICY}={KEEP}")
        yield sh(t"failed=0; helm upgrade {command} || failed=1")
        yield from _annotate(protected, f"{POLICY}-")
        yield sh(t"exit $failed")


@dataclass(frozen=True, slots=True)
class Uninstall(FollowUpStep):
    """Uninstalls a Helm release that was removed from the inventory.

    `before` is None if its objects could not be read. `successors` are the releases that the same run installs.
    `finalized_removals` returns the custom resources that the run deletes first. The release may be their operator, so
    it waits for the same confirmation.
    """

    key: ReleaseKey
    before: Objects | None = field(repr=False)
    successors: tuple[Release, ...] = ()
    finalized_removals: Callable[[Facts], Sequence[ObjectKey]] = field(default=lambda _facts: (), repr=False)

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def follow_up(self, facts: Facts) -> Sequence[Fact[Any]]:
        lookup = Lookup(facts, self.key.namespace)
        self._change(lookup)
        return lookup.unread

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        return self._change(Lookup(facts, self.key.namespace))

    def _change(self, lookup: Lookup) -> Change:
        # Helm's default watcher stops as soon as the first object is gone, if it has not seen the others yet.
        options = sh(t"--ignore-not-found --wait=legacy --timeout={scaled(REMOVAL_SECONDS)}s")
        deleted = {key: item for key, item in (self.before or {}).items() if not _is_kept(item)}
        deletions = Deletions(lookup)
        losses = [*filter(None, (deletions.loss(item) or _orphaned_claims_loss(item) for item in deleted.values()))]
        if finalized := self.finalized_removals(lookup.seen):
            losses.append(f"remove any operator that is needed to delete {', '.join(map(str, finalized))}")
        losses += ["delete its objects, which could not be read"] if self.before is None else []
        reused = {
            Lookup(lookup.seen, release.key.namespace).path(item)
            for release in self.successors
            for item in release.after.values()
        }
        return Change(
            title="; ".join((f"uninstall {self.key}", *losses)),
            script=sh(t"{_PREAMBLE}\nhelm uninstall {self.key.name} --namespace={self.key.namespace} {options}"),
            fingerprint=fingerprint("departure", self.key),
            diff="\n".join(map(describe_deletion, deleted)),
            extra_seconds=REMOVAL_SECONDS,
            losses=tuple(f"uninstall the release {self.key}, and so {loss}" for loss in losses),
            required=any(lookup.path(item) in reused - {None} for item in deleted.values()),
        )


def _orphaned_claims_loss(item: Object) -> str | None:
    """Describe the risk of uninstalling a release with a StatefulSet: its PVCs stay, but generated passwords do not."""
    key = ObjectKey.of(item)
    has_claims = key[:2] == STATEFUL_SET and (item.get("spec") or {}).get("volumeClaimTemplates")
    return f"delete {key} and the release's Secrets, which the data in its claims may need" if has_claims else None


def _is_kept(item: Object) -> bool:
    return (item["metadata"].get("annotations") or {}).get(POLICY) == KEEP


def _annotate(keys: Sequence[ObjectKey], annotation: str) -> Iterator[Script]:
    """Shell that sets or removes an annotation of objects that exist."""
    for namespace, group in grouped(keys, lambda key: key.namespace or DEFAULT_NAMESPACE).items():
        names = [f"{key.kind}/{key.name}" for key in group]
        yield with_retries(kubectl(sh(t"--namespace={namespace} annotate --overwrite {names} {annotation}")))


def _write_file(name: str, content: bytes) -> Script:
    """Shell that writes a file to Helm's working directory."""
    return sh(t"base64 -d >{DIRECTORY}/{name} {heredoc('END_OF_FILE', base64.encodebytes(content).decode())}")
