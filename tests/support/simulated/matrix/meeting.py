"""Play one cell of the matrix, and check what every meeting of two operations promises."""

import re
from contextlib import suppress

import yaml

from kbootstrap.facts.system.paths import STATE_DIR
from tests.support.simulated.clusters import HOSTS, NEW, OLD, POWER, add_secret, inventory, secrets
from tests.support.simulated.matrix.cells import FOREIGN, OPERATIONS, VOLUME, YESTERDAY, before, interrupted, stops
from tests.support.simulated.matrix.operator import advice, has_option, parses, provide_machines, unattended
from tests.support.simulated.outcomes import unfinished
from tests.support.simulated.world.apiserver import is_ready

MAX_ADVICE = 3
REFUSALS = (3, 5, 6)
USAGE, UNREACHABLE, CRASH = 64, 4, 70
_READ_ONLY = ("status", "history", "plan", "preflight", "backup list")


class Broken(AssertionError):
    """A promise does not hold."""


class Meeting:
    def __init__(self, cell):
        self.cell, self.sim, self.log = cell, interrupted(*cell[:3]).copy(), []
        self.requested = [OPERATIONS[cell.operation][0]]
        """The commands that the operator chose, and that were not refused."""

    def require(self, condition, promise):
        if not condition:
            steps = "".join(f"\n  {one.command} -> {one.code} {advice(one)[:1] or ''}" for one in self.log)
            phase = stops(self.cell.operation)[self.cell.stop].phase
            raise Broken(f"{promise}\n{self.cell}, after {phase}{steps}\n{_findings(self.log[-1])}")

    def play(self):
        sim, cell = self.sim, self.cell
        with suppress(OSError):
            if sim.api:
                add_secret(sim, "meanwhile")
        if cell.circumstance in HOSTS:
            sim.lose(cell.circumstance)
        start = sim.copy()
        if cell.circumstance == FOREIGN:
            return self._with_foreign_inventory(start)
        if cell.circumstance == YESTERDAY:
            sim.inventory = inventory(HOSTS[:-1]) + POWER
        outcome = self.run(sim, cell.command)
        if outcome.code not in (*REFUSALS, UNREACHABLE):
            self.requested.append(cell.command)
        if cell.command == "restore" and not outcome.code:
            saved = {"saved", "recent"} if _backups(start) > _backups(before(cell.operation)) else {"saved"}
            if (
                cell.operation == "restore"
                and unfinished(start.copy())
                and start.api
                and "recent" not in secrets(start)
            ):
                saved = secrets(start)  # it continues the interrupted one
            self.require(secrets(sim) == saved, "a restore that succeeds has restored, and continues its own")
        self._follow_advice(outcome)
        if self._is_reset():
            return None
        self._require_health()
        return self._require_no_loss(start)

    def run(self, sim, line, *more):
        earlier = sim.copy()
        self.log.append(outcome := sim.run(unattended(line, *more)))
        self.require(outcome.code not in (USAGE, CRASH), "no command crashes")
        if more or outcome.code in REFUSALS or (line != "status" and "nothing was changed" in outcome.text):
            changes = sim.changes_since(earlier)
            self.require(not changes, f"a refusal or a dry run changes nothing: {changes[:5]}")
        if "reset" not in (*self.requested, self.cell.command):
            self.require(sim.api or not earlier.api, "no command takes the API down")
        is_skewed = NEW in sim.versions("kubelet").values() and OLD in sim.versions("kube-apiserver").values()
        self.require(not is_skewed, "no kubelet is newer than an apiserver")
        for command in (command for commands in advice(outcome) for command in commands):
            self.require(parses(command), f"advice parses: {command}")
        return outcome

    def _with_foreign_inventory(self, start):
        """The advice is not followed: it includes renaming the cluster, and the state is that of a usual cell."""
        self.sim.inventory = start.inventory = re.sub(r"name: \w+", "name: staging", start.inventory, count=1)
        self.run(self.sim, self.cell.command)
        owned = [name for name, host in start.world.hosts.items() if host.disk.find("/etc/kubernetes/pki/ca.crt")]
        changes = [name for name in self.sim.changes_since(start) if name.partition(":")[0] in owned]
        self.require(not changes, f"another cluster's inventory changes nothing: {changes[:5]}")

    def _follow_advice(self, outcome):
        for followed in range(MAX_ADVICE + 1):
            if self._is_reset():
                return
            if not _remedies(outcome):
                outcome = outcome if outcome.command.startswith("status") else self.run(self.sim, "status")
                if not outcome.code:
                    return
            self.require(_remedies(outcome), "there is advice for an unhealthy cluster")
            self.require(followed < MAX_ADVICE, f"at most {MAX_ADVICE} advised commands make the cluster healthy")
            first, *others = _remedies(outcome)
            for other in others:
                is_sequel = other.startswith("resume") and not first.startswith("resume")
                if has_option(other, "--dry-run") and not is_sequel:
                    self._run_advised(self.sim.copy(), other, "--dry-run")
            outcome = self._run_advised(self.sim, first)
            is_rollback = self.cell.command == "resume --rollback" and first.startswith("restore --undo")
            if first.startswith(self.cell.command) or is_rollback:  # what the operator wanted, with more options
                self.requested.append(self.cell.command)

    def _is_reset(self):
        """Whether a requested reset is complete, after which there is no cluster to be healthy."""
        hosts = (self.sim[name] for name in yaml.safe_load(self.sim.inventory)["hosts"])
        return "reset" in self.requested and not any(host.is_on and host.disk.find(str(STATE_DIR)) for host in hosts)

    def _run_advised(self, sim, line, *more):
        provide_machines(sim, line, "freshly installed machine" in self.log[-1].text)
        outcome = self.run(sim, line, *more)
        self.require(outcome.code not in REFUSALS, f"advice is admitted: {line}")
        self.require(more or outcome.code != UNREACHABLE, f"the first advice needs no lost host: {line}")
        return outcome

    def _require_health(self):
        """Compare what `status` calls healthy with the simulated cluster itself."""
        sim, hosts = self.sim, yaml.safe_load(self.sim.inventory)["hosts"]
        self.require(sim.api, "a healthy cluster has an API")
        serving = {name for name in hosts if sim[name].is_on}
        ready = {name for name, node in sim.nodes().items() if is_ready(node)}
        self.require(ready == serving, f"a healthy cluster has the inventory's nodes: {ready}")
        self.require(sim.members() == [name for name in hosts if "cp" in name], "a healthy cluster has its members")

    def _require_no_loss(self, start):
        requested, sim, original = {*self.requested}, self.sim, before(self.cell.operation)
        if "reset" in requested or self.cell.operation == "install":
            return
        self.require(not (lost := self._due_secrets(start) - secrets(sim)), f"no object is lost unasked: {lost}")
        wiped = {word for line in requested if re.match("node (remove|replace|fence)", line) for word in line.split()}
        for name, host in start.world.hosts.items():
            if host.is_on and name not in wiped:
                is_kept = sim[name].disk.find(VOLUME) == original[name].disk.find(VOLUME)
                self.require(is_kept and name in sim.nodes(), f"no host is wiped or dropped unasked: {name}")
        if not any(line.endswith("--rollback") for line in requested):
            upgraded = [name for name, version in start.versions("kube-apiserver").items() if version == NEW]
            now = sim.versions("kube-apiserver")
            kept = all(now.get(name, NEW) == NEW for name in upgraded if name not in wiped)
            self.require(kept, "nothing is downgraded unasked")

    def _due_secrets(self, start):
        """A restore and its undoing give up what was written before they exchanged the data, and nothing later."""
        visible, operation = secrets(start) if start.api else set(), self.cell.operation
        exchanging = {"restore", "restore --undo", *(["resume --rollback"] * (operation in ("restore", "recover")))}
        if exchanging & {*self.requested[1:]}:
            return {"saved"}
        if operation == "restore":
            return {"saved"} | (set() if "recent" in visible else visible)
        return {"saved", "recent"} | (visible if "recent" in visible else set())


def _backups(sim):
    """The complete backups on the hosts that are left. A rotation takes one of its own."""
    paths = (path for host in sim.world.hosts.values() if host.is_on for path in host.disk)
    return {path for path in paths if path.startswith(f"{STATE_DIR}/backups/") and path.endswith(".json")}


def _remedies(outcome):
    """The first advice that changes something, with its alternatives."""
    found = ([line for line in commands if not line.startswith(_READ_ONLY)] for commands in advice(outcome))
    return next(filter(None, found), [])


def _findings(outcome):
    with suppress(ValueError, LookupError):
        value = outcome.json.get("error") or outcome.json
        found = (one for one in (value, *value.get("failures", ()), *value.get("problems", ())) if "code" in one)
        return "\n".join(f"  {one['code']}: {one.get('message') or one['what']} {one['commands']}" for one in found)
    return repr(outcome)
