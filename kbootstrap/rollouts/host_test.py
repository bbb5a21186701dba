"""The smoke test of one host's change: what is run before it, and what must still hold after it.

A changed controller-manager or scheduler is made to lead: a standby does none of its work, so nothing else tests it.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.errors import CheckFailed, KbootstrapError
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.sysctls import SysctlValue
from kbootstrap.grouping import named
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Host
from kbootstrap.planning.component import Subject
from kbootstrap.rollouts.baselines import OF_CLUSTER, SmokeBaseline, recall
from kbootstrap.rollouts.terms import SmokeTestFailed, Terms
from kbootstrap.shell import sh
from kbootstrap.smoke import apiserver, controllers
from kbootstrap.smoke.admission import admitted_pod, check_admitted_pod
from kbootstrap.smoke.api import Tester
from kbootstrap.smoke.etcd import check_member
from kbootstrap.smoke.nodes import NODE_ITEMS, NodeTest, check_runtime, harmless_policies, pods_on
from kbootstrap.smoke.pulls import check_pulls, pullable_images
from kbootstrap.smoke.results import Item, Patience, Result, working_items
from kbootstrap.transport.connection import Connection

ELECTION_FACTOR = 1.5
"""Lengthens the controllers' test: a new leader is elected, and fills its caches, first."""


HOLD_SECONDS = 60
"""After this time, before scaling, the hosts end a handover by themselves. A laptop that sleeps closes no session."""
ELECTION_SECONDS = 20
"""More than the longest failover, which `LEADER_ELECTION` derives."""

_UNTESTED = "/run/kbootstrap/untested-leader"


@dataclass(slots=True)
class HostTest:
    """The test of the `subjects` of one host."""

    terms: Terms
    host: Host
    subjects: Subject
    changed_controllers: Sequence[str] = ()
    """The units of the controllers that have the change."""
    leaders: Sequence[str] = ()
    """Those of them that must lead once."""
    sysctls: Sequence[str] = ()
    registries: Collection[str] = ()
    busy: Collection[str] = ()
    """The nodes that are being changed."""
    slack: float = 1
    """A factor for the time that items may fail."""
    is_proven: bool = False
    """Whether its pods are known to work, with those of the other `proven_nodes` as peers."""
    _old_pods: NodeTest | None = field(default=None, init=False)
    _kept: ExitStack = field(default_factory=ExitStack, init=False)

    @property
    def tester(self) -> Tester:
        return replace(self.terms.tester, avoid=self.host.name)

    @property
    def connection(self) -> Connection:
        return self.tester.connections[self.host.name]

    @contextmanager
    def before(self) -> Iterator[SmokeBaseline]:
        """Yield what works now. If sysctls change, its pods stay during the block: a new pod turns forwarding on."""
        patience = Patience(self.terms.scale)
        with self._kept:
            results = self._test_daemons(patience)
            if Subject.CONTROLLERS in self.subjects:
                results += controllers.check_controllers(self.tester, patience)
            if Subject.NODE in self.subjects and self.is_proven and not self.sysctls:
                results += (Result.of(item, self.host.name, "") for item in NODE_ITEMS)
            elif Subject.NODE in self.subjects:
                self._old_pods = self._kept.enter_context(self._pods(patience))
                results += self._old_pods.results(patience)
            if not self.sysctls:
                self._delete_old_pods()
            items = working_items(results)
            images = self._pullable_images() if self.registries and Subject.NODE in self.subjects else ()
            yield SmokeBaseline(
                items=items | {Item.PULL} if images else items,
                policies=harmless_policies(self.tester, items),
                sysctls=(*self.sysctls,),
                images=images,
                admitted=admitted_pod(self.tester, self.host) if Subject.ADMISSION in self.subjects else "",
            )

    def after(self, baseline: SmokeBaseline, look: Callable[[], object], *, is_resized: bool, hand_over: bool) -> None:
        """Raise CheckFailed unless all that worked before still does. `look` is called while an item is retried."""
        name, terms, expected = self.host.name, self.terms, baseline.items
        patience = Patience(terms.scale * self.slack, () if terms.only_warns else expected, look)
        values = self._read_sysctls(baseline)
        try:
            if self._old_pods:
                terms.judge(self._old_pods.results(patience, baseline.policies), expected, name)
        finally:
            self._delete_old_pods()
        terms.judge(self._test_daemons(patience), expected, name)
        if baseline.admitted and baseline.admitted != admitted_pod(self.tester, self.host):
            self._test_admitted_pod(patience)
        if baseline.images:
            terms.judge(check_pulls(self.connection, baseline.images, patience), expected, name)
        if Subject.CONTROLLERS in self.subjects:
            terms.judge(self._test_controllers(patience, hand_over), expected, name)
        if Subject.NODE in self.subjects:
            with self._pods(patience, (name,) if is_resized else ()) as test:
                terms.judge(test.results(patience, baseline.policies), expected, name)
        if reset := [
            f"{key}: {values[key]} -> {now}" for key, now in self._read_sysctls(baseline).items() if now != values[key]
        ]:
            message = "the start of a pod overwrites a kernel parameter that the inventory sets"
            raise CheckFailed(message, host=name, output="\n".join(reset), code=SmokeTestFailed.code)

    def stop_failed(self, items: Collection[Item]) -> Sequence[str]:
        """Stop the daemons whose `items` fail, if other hosts can do their work, and return them.

        An apiserver that calls itself ready stays behind the Service `kubernetes`, and a leader keeps its lease.
        """
        others = [host for host in self.tester.cluster.control_planes if host != self.host]
        others = [host for host in others if host.name in self.tester.connections]
        units: Sequence[str] = ()
        if others and Subject.CONTROLLERS in self.subjects:
            units = self.changed_controllers
        elif failed := {*items} & {*apiserver.ITEMS}:
            patience = Patience(self.terms.scale)
            results = (apiserver.check_apiserver(self.tester, other, patience, self.host) for other in others)
            units = (kube_apiserver.UNIT,) * any(failed <= working_items(of_peer) for of_peer in results)
        with suppress(KbootstrapError):
            if units and self.connection.run(sh(t"systemctl stop {units}")).ok:
                return units
        return ()

    def _pods(self, patience: Patience, resized: Collection[str] = ()) -> AbstractContextManager[NodeTest]:
        unproven = self.tester.connections.keys() - self.terms.proven_nodes if self.is_proven else ()
        return pods_on(self.tester, (self.host.name,), patience, resized, {*self.busy, *unproven})

    def _delete_old_pods(self) -> None:
        self._kept.close()
        self._old_pods = None

    def _read_sysctls(self, baseline: SmokeBaseline) -> dict[str, str | None]:
        facts = read_facts(self.connection, [*map(SysctlValue, baseline.sysctls)])
        return {key: facts[SysctlValue(key)] for key in baseline.sysctls}

    def _test_daemons(self, patience: Patience) -> list[Result]:
        results = check_member(self.connection, OWN, patience) if Subject.ETCD in self.subjects else []
        if Subject.APISERVER in self.subjects:
            results += apiserver.check_apiserver(self.tester, self.host, patience)
        if Subject.RUNTIME in self.subjects:
            results += check_runtime(self.tester, self.host.name, patience)
        return results

    def _pullable_images(self) -> tuple[str, ...]:
        if not (images := pullable_images(self.connection, self.registries)):
            text = f"unknown whether {Item.PULL.success}: it could pull none of its own from {named(self.registries)}"
            self.terms.warn(Item.PULL, text, self.host.name)
        return images

    def _test_admitted_pod(self, patience: Patience) -> None:
        """The pod must start if one did before the run."""
        before = recall(self.terms.memory, OF_CLUSTER) or SmokeBaseline()
        results = check_admitted_pod(self.tester, self.host, replace(patience, expected=before.items))
        self.terms.judge(results, before.items, self.host.name)

    def _test_controllers(self, patience: Patience, hand_over: bool) -> list[Result]:
        """Test the controllers while those of this host lead, if the run may stop all the others."""
        cluster, connections = self.tester.cluster, self.tester.connections
        names = [host.name for host in cluster.control_planes if host != self.host and host.name not in cluster.away]
        outside = [name for name in names if name not in self.terms.targets or name not in connections]
        if hand_over and outside:
            text = f"unknown whether this host's controllers can lead: the run does not include {named(outside)}"
            self.terms.warn(Subject.CONTROLLERS, text, self.host.name)
        others = {name: connections[name] for name in names if hand_over and self.leaders and not outside}
        with leading(self.connection, others, self.leaders):
            return controllers.check_controllers(
                self.tester, replace(patience, scale=self.terms.scale * ELECTION_FACTOR)
            )


@contextmanager
def leading(host: Connection, others: Mapping[str, Connection], units: Collection[str]) -> Iterator[None]:
    """Keep `units` stopped on the other hosts during the block.

    If the run dies meanwhile, they start again, and `host` steps down until one of them leads.
    """
    names, wait = [*units], sh(t"timeout --foreground {round(HOLD_SECONDS * host.scale)} cat >/dev/null")
    start = sh(t"systemctl start --no-block {names}")
    step_down = sh(t"systemctl stop {names}; sleep {round(ELECTION_SECONDS * host.scale)}; {start}")
    with ExitStack() as holds:
        if others:
            watch = sh(t"touch {_UNTESTED}; echo; {wait}; if rm {_UNTESTED}; then {step_down}; fi")
            holds.enter_context(host.hold(sh(t"trap '' HUP PIPE; {watch} 2>/dev/null")))
            holds.callback(_confirm, host)
        for other in others.values():
            holds.enter_context(other.hold(sh(t"trap '' HUP PIPE; systemctl stop {names}; echo; {wait}; {start}")))
        yield


def _confirm(host: Connection) -> None:
    with suppress(KbootstrapError):
        host.run(sh(t"rm -f {_UNTESTED}"))
