"""Rollouts that test their work: what stops a run, what is rolled back, and what the next run does."""

import json
import shlex
from datetime import UTC, datetime

import pytest

from kbootstrap.facts.installed.baseline import BASELINE
from kbootstrap.facts.installed.renewal import TIMER_RECORD
from kbootstrap.facts.kubernetes.pods import SMOKE_TEST
from kbootstrap.pki import paths
from kbootstrap.pki.issue import create_ca
from kbootstrap.resources import directory
from kbootstrap.rollouts.rollback import DIRECTORY
from tests.support.simulated.clusters import HOSTS, NEW, bare, running
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.world import facts, smoke, systemd
from tests.support.simulated.world.system import IMAGE_LIST

NO_SANDBOX = "kubelet: {config: {resolvConf: /run/absent}}"
NO_CONTROLLERS = "kube_controller_manager: {extra_args: {controllers: tokencleaner}}"
GOOD = "kubelet: {config: {maxPods: 100}}"
MISTAKES = {
    "kubelet.config.evictionHard.nodefs.available": "kubelet: {config: {evictionHard: {nodefs.available: 95%}}}",
    "kubelet.config.resolvConf": NO_SANDBOX,
    "kubelet.config.clusterDNS": "kubelet: {config: {clusterDNS: [198.18.0.99]}}",
    f"host.files.{smoke.BAD_NETWORK}.content": f"host: {{files: {{{smoke.BAD_NETWORK}: {{content: bad}}}}}}",
    "containerd.registries.docker.io.mirrors": "containerd: {registries: {docker.io: {mirrors: ['https://broken']}}}",
    "host.sysctls.net.ipv4.ip_forward": "host: {sysctls: {net.ipv4.ip_forward: 0}}",
    "dns.plugins.template": 'dns: {plugins: {template: "IN A {\\n rcode NXDOMAIN\\n}"}}',
    "etcd.extra_args.max-request-bytes": "etcd: {extra_args: {max-request-bytes: '1536'}}",
    "kube_controller_manager.extra_args.controllers": NO_CONTROLLERS,
    "kube_controller_manager.extra_args.root-ca-file": (
        "kube_controller_manager: {extra_args: {root-ca-file: /etc/kubernetes/pki/front-proxy-ca.crt}}"
    ),
    "kube_apiserver.extra_args.kubelet-preferred-address-types": (
        "kube_apiserver: {extra_args: {kubelet-preferred-address-types: ExternalIP}}"
    ),
}
AGENT = """\
name: agent
phases:
  - phase: agent
    hosts: plain-worker
    rolling: true
    guards: [GUARDS]
    steps:
      - file: {path: /etc/agent.sh, content: "SCRIPT"}
      - file: {path: /etc/systemd/system/agent.service, content: "[Service]\\nExecStart=/bin/sh /etc/agent.sh"}
      - unit: {name: agent.service, inputs: [/etc/agent.sh]}
"""


def edit(sim, line):
    """Add a line to the inventory, and return the former one."""
    former, sim.inventory = sim.inventory, sim.inventory.replace("hosts:", f"{line}\nhosts:")
    return former


def failure(sim, command="up", code=7):
    outcome = sim.run(f"{command} --json")
    assert outcome.code == code, outcome
    return outcome.json["error"]


def leftovers(sim):
    kinds = ("pods", "services", "endpointslices", "deployments", "configmaps")
    objects = [item["metadata"]["name"] for kind in kinds for item in sim.api.list(kind, labels=SMOKE_TEST)]
    return objects + [name for name, host in sim.world.hosts.items() if host.disk.find(str(DIRECTORY))]


def configuration(sim):
    return {
        (name, path): entry.data
        for name, host in sim.world.hosts.items()
        for path, entry in host.disk.items()
        if path.startswith(("/etc/", "/var/lib/kubelet/", "/var/lib/kbootstrap/stamps", smoke.FORWARDING))
    }


def with_setting(sim, key):
    return [name for name in sim.world.hosts if key in smoke.kubelet_config(sim[name])]


def cordoned(sim):
    return [name for name, node in sim.nodes().items() if node["spec"].get("unschedulable")]


@pytest.mark.parametrize("key", MISTAKES)
def test_a_bad_setting_is_rolled_back_and_named(sim, key):
    before, good = configuration(sim), edit(sim, MISTAKES[key])
    error = failure(sim)
    assert (error["details"]["changed_keys"], error["details"]["changed_hosts"]) == ([key], [])
    assert error["commands"] == [["up"], ["up", "--no-smoke-test"]]
    assert (configuration(sim), leftovers(sim)) == (before, [])
    sim.inventory = good
    assert sim.ok("status --json").json["unfinished"] == []
    back = sim.ok("up")
    assert "Nothing to change" in back.text and "earlier values" not in back.text


def test_the_same_inventory_fails_in_the_same_way_and_its_copy_says_so(sim):
    good = edit(sim, NO_SANDBOX)
    assert failure(sim) == failure(sim)
    assert "has failed: check kubelet.config.resolvConf" in sim.ok("inventory recover 198.18.0.11 -i copy.yml").text
    sim.inventory = good
    sim.ok("up")
    assert "has failed" not in sim.ok("inventory recover 198.18.0.11 -i later.yml").text


def test_hosts_that_pass_keep_the_change_and_the_advice_is_up(sim):
    good = edit(sim, "kubelet: {config: {maxPods: 1}}")
    for pod in sim.api.list("pods", "kube-system"):
        sim.api.patch("pods", "kube-system", pod["metadata"]["name"], {"spec": {"nodeName": "w2"}})
    details = failure(sim)["details"]
    assert (details["changed_hosts"], details["put_back"]) == (["cp1", "cp2", "cp3"], ["w1"])
    assert with_setting(sim, "maxPods") == ["cp1", "cp2", "cp3"]
    assert [problem["commands"] for problem in sim.run("status --json").json["problems"]] == [[["up"]]]
    drill = sim.run("drill run etcd-leader-kill --yes-break-production production")
    assert drill.code == 5 and "then run `kbootstrap up`" in drill.text
    assert failure(sim)["details"] == details
    sim.inventory = good
    sim.ok("up")
    sim.ok("status")


def test_a_host_that_is_rolled_back_keeps_its_earlier_phases(sim):
    edit(sim, f"{NO_SANDBOX}\nkube_scheduler: {{extra_args: {{kube-api-qps: '80'}}}}")
    details = failure(sim)["details"]
    assert (details["changed_hosts"], details["put_back"]) == (["cp1", "cp2", "cp3"], ["cp1"])
    assert details["outcome"][0].endswith("it keeps the changes of earlier phases")


def test_an_accepted_loss_goes_through_also_when_resumed(sim):
    edit(sim, NO_SANDBOX)
    sim.run("up --no-smoke-test", kill="nodes@cp2")
    sim.ok("resume")
    assert failure_of_quick(sim) == set(HOSTS)


def failure_of_quick(sim, options=""):
    report = sim.run(f"verify --quick --json {options}").json
    return {outcome["subject"] for outcome in report["outcomes"] if outcome["verdict"] == "failed"}


def test_what_failed_before_only_warns(sim):
    for name in HOSTS:
        sim[name].breaks_sandboxes = True
    edit(sim, GOOD)
    assert "new pods do not start, which did not work before either" in sim.ok("up").text


@pytest.mark.parametrize(("more", "pods"), [("", 20), ("\nhost: {files: {/etc/motd: {content: hello}}}", 34)])
def test_the_first_test_is_the_baseline_of_its_nodes_unless_several_phases_change(sim, monkeypatch, more, pods):
    started, start = [], smoke._start
    monkeypatch.setattr(smoke, "_start", lambda api, host, pod: started.append(host.name) or start(api, host, pod))
    edit(sim, GOOD + more)
    sim.ok("up")
    assert len(started) == pods


def test_a_broken_peer_that_the_first_test_left_out_stops_no_good_change(sim, monkeypatch):
    probes = smoke.probes

    def without_echo(host, fact):
        peers = [pod["spec"].get("nodeName") for pod in sim.api.list("pods", labels=SMOKE_TEST)]
        return json.dumps(["timed out"] * len(fact.probes)) if "cp2" in peers else probes(host, fact)

    monkeypatch.setitem(facts._MODELS, "PodProbes", without_echo)
    edit(sim, GOOD)
    assert "which did not work before either" in sim.ok("up").text


def test_a_new_cluster_is_not_ready_until_a_pod_works():
    sim = bare(("cp1", "w1"))
    good = edit(sim, NO_SANDBOX)
    for _ in range(2):
        assert failure(sim)["message"] == "at the end of the run, new pods do not start"
    sim.inventory = good
    sim.ok("up")


@pytest.mark.parametrize(
    ("line", "point"),
    [
        (NO_SANDBOX, "nodes@cp1"),
        (NO_CONTROLLERS, "controllers@cp2"),
        (MISTAKES["host.sysctls.net.ipv4.ip_forward"], "sysctls@cp1"),
    ],
)
def test_the_damage_of_a_killed_run_is_not_taken_for_the_baseline(sim, line, point):
    before, good = configuration(sim), edit(sim, line)
    sim.run("up", kill=f"changes of {point}", inside=True)
    reverting = sim.copy()
    reverting.inventory = good
    assert "earlier values" not in reverting.ok("up").text
    error = failure(sim)
    assert error["details"]["changed_hosts"] == [point.partition("@")[2]] and not error["details"]["put_back"]
    sim.inventory = good
    sim.ok("up")
    assert (configuration(sim), leftovers(sim)) == (before, [])
    sim.ok("status")


def test_a_failed_apiserver_that_cannot_be_rolled_back_is_stopped(sim):
    edit(sim, "kube_apiserver: {extra_sans: [new.test], extra_args: {kubelet-preferred-address-types: ExternalIP}}")
    [outcome] = failure(sim)["details"]["outcome"]
    assert "cannot be undone; stopped kube-apiserver.service" in outcome
    assert [*sim.versions("kube-apiserver")] == ["cp2", "cp3"]


def test_a_ca_that_was_replaced_by_hand_gets_only_the_last_test(sim):
    new = create_ca("kubernetes-ca", "new", datetime.fromtimestamp(sim.world.now, UTC), 3650)
    for name in ("cp1", "cp2", "cp3"):
        sim[name].sh(f"printf %s '{new.certificate.decode()}' >>{paths.CA_CERTIFICATE}")
        sim[name].sh(f"printf %s '{new.key.decode()}' >{paths.CA_KEY}")
    mistaken = sim.copy()
    assert "only at the end" in sim.ok("up").text
    edit(sim, NO_SANDBOX)
    assert failure(sim)["details"]["put_back"] == ["cp1"]
    edit(mistaken, NO_SANDBOX)
    assert failure(mistaken)["message"] == "at the end of the run, new pods do not start"


def test_controllers_outside_the_limit_are_not_stopped(sim):
    edit(sim, NO_CONTROLLERS)
    started = sim["cp1"].running("kube-controller-manager").started
    assert "the run does not include cp1, cp3" in sim.ok("up --limit cp2").text
    assert sim["cp1"].running("kube-controller-manager").started == started


def test_the_repair_of_one_controller_stops_no_other(sim):
    started = sim["cp1"].running("kube-scheduler").started
    sim["cp3"].sh("sed -i s/bind-address/bound-address/ /etc/systemd/system/kube-scheduler.service")
    assert "restart kube-scheduler.service" in sim.ok("up --verbose").text
    assert sim["cp1"].running("kube-scheduler").started == started


def test_max_failures_lets_the_next_host_try(sim):
    edit(sim, f"{NO_SANDBOX}\nupgrades: {{max_failures: 1}}")
    assert failure(sim)["details"]["put_back"] == ["cp1", "cp2"]


def test_harm_that_comes_late_stops_the_next_host(sim, monkeypatch):
    def harm(point):
        if point == "nodes@cp2":
            monkeypatch.setattr(smoke, "has_pressure", lambda host: host.name == "cp1")
            sim.world.settle(force=True)

    edit(sim, GOOD)
    error = sim.run("up --json", after_phase=harm).json["error"]
    assert (error["host"], error["code"], with_setting(sim, "maxPods")) == ("cp1", "node-harmed", ["cp1", "cp2"])
    assert (failure(sim)["host"], with_setting(sim, "maxPods")) == ("cp1", ["cp1", "cp2"])


def test_a_change_that_needs_all_nodes_is_not_held_up(sim):
    edit(sim, "flannel: {port: 4789}")
    began = sim.world.now
    sim.ok("up")
    assert sim.world.now - began < 60


@pytest.mark.parametrize("command", ["reboot", f"upgrade --to {NEW} --no-probes"])
def test_a_drained_node_that_fails_stays_cordoned_until_it_passes(command):
    sim = running(("cp1", "w1", "w2"))

    def damage(point):
        sim["w1"].breaks_sandboxes |= point == "changes of workers@w1"

    assert "w1: after the change, new pods do not start" in sim.run(command, inside=True, after_phase=damage).text
    assert (failure(sim, "resume")["host"], cordoned(sim)) == ("w1", ["w1"])
    accepting = sim.copy()
    accepting.ok(shlex.join(failure(accepting, "resume")["commands"][-1]))
    sim["w1"].breaks_sandboxes = False
    sim.ok("resume")
    assert cordoned(sim) == cordoned(accepting) == []


def test_a_rollback_only_warns():
    sim = running(("cp1", "w1", "w2"))
    sim.ok(f"upgrade --to {NEW} --no-probes")

    def damage(point):
        sim["w1"].breaks_sandboxes |= point == "changes of workers@w1"

    assert "smoke test: new pods do not start" in sim.ok("upgrade --rollback", inside=True, after_phase=damage).text


def run_agent(sim, script, guards="no-new-failures, drained", more=""):
    sim.files["agent.yml"] = AGENT.replace("GUARDS", guards).replace("SCRIPT", script) + more
    return sim.run("playbook run agent.yml")


def test_a_node_that_a_playbook_left_cordoned_returns_before_another_is_drained(sim):
    run_agent(sim, ": 1")
    assert run_agent(sim, ": 2", more="      - command: {title: check, run: 'false', unless: 'false'}\n").code == 1
    sim["w1"].sh("systemctl stop agent")
    seen = []
    sim.files["agent.yml"] = AGENT.replace("GUARDS", "drained").replace("SCRIPT", ": 3")
    sim.ok("playbook run agent.yml", inside=True, after_phase=lambda _: seen.append(cordoned(sim)))
    assert (seen[0], max(map(len, seen)), cordoned(sim)) == (["w1"], 1, [])


@pytest.mark.parametrize(("guards", "content"), [("drained", "false"), ("drained, undo", ": 1")])
def test_a_playbook_gets_the_undo_only_by_naming_it(sim, guards, content):
    run_agent(sim, ": 1")
    assert run_agent(sim, "false", guards).code
    assert [sim[name].disk.text("/etc/agent.sh") for name in ("w1", "w2")] == [content, ": 1"]


def exiting_after_a_second(host_name, unit_name, has_change=lambda: True):
    """A replacement for `systemd._property`."""
    started, shown = {}, systemd._property

    def exits(host, unit, name):
        if (host.name, unit) == (host_name, unit_name) and host.units.get(unit) == "" and has_change():
            if host.world.now - started.setdefault(unit, host.world.now) >= 1:
                systemd.stop(host, unit)
                started.clear()
            elif name == "ExecMainStartTimestamp":
                return f"{datetime.fromtimestamp(started[unit], UTC):%a %F %T} UTC"
        return shown(host, unit, name)

    return exits


def test_a_unit_that_exits_on_a_later_host_stops_the_rollout_there(monkeypatch):
    sim, shown = running(("cp1", "w1", "w2", "w3")), systemd._property
    run_agent(sim, ": 1", "")
    monkeypatch.setattr(systemd, "_property", exiting_after_a_second("w2", "agent.service"))
    assert "w2: agent.service has exited" in run_agent(sim, ": 2", "").text
    assert (failure(sim, "resume")["host"], sim["w3"].disk.text("/etc/agent.sh")) == ("w2", ": 1")
    monkeypatch.setattr(systemd, "_property", shown)
    sim.ok("resume")
    assert sim["w3"].disk.text("/etc/agent.sh") == ": 2"


def test_later_workers_are_not_awaited_but_a_daemon_that_exits_there_fails_the_run(monkeypatch):
    sim, ended = running(("cp1", "w1", "w2", "w3", "w4", "w5")), {}
    edit(sim, GOOD)
    exits = exiting_after_a_second("w5", "kubelet.service", lambda: "maxPods" in smoke.kubelet_config(sim["w5"]))
    monkeypatch.setattr(systemd, "_property", exits)
    outcome = sim.run("up", inside=True, after_phase=lambda point: ended.update({point: sim.world.now}))
    assert (outcome.code, "w5: kubelet.service has exited" in outcome.text) == (7, True)
    assert "rolled back" not in outcome.text
    assert ended["changes of nodes@w5"] - ended["changes of nodes@w4"] < 1
    assert failure(sim, "resume")["host"] == "w5"


def test_admission_that_keeps_pods_from_starting_is_rolled_back(sim):
    edit(sim, "kube_apiserver: {admission_plugins: {AlwaysPullImages: {}}}")
    error = failure(sim)
    assert (error["message"], error["details"]["put_back"]) == ("after the change, new pods do not start", ["cp1"])
    assert error["details"]["changed_keys"] == ["kube_apiserver.admission_plugins.AlwaysPullImages"]


def test_a_new_file_is_tried_on_one_host_of_each_kind_and_drift_on_none(sim):
    edit(sim, "host: {files: {/etc/own.conf: {content: a}}}")
    order = []
    sim.ok("up", inside=True, after_phase=order.append)
    changed = [point.partition("@")[2] for point in order if point.startswith("changes of host-software@")]
    assert (changed[:2], sorted(changed[2:])) == (["w1", "cp1"], ["cp2", "cp3", "w2"])
    sim["w2"].sh("echo b >/etc/own.conf")
    assert [task["phase"] for task in sim.run("plan --json").json["tasks"]] == ["prepare"]


def test_a_canary_that_a_killed_run_has_left_is_tested_before_any_other_host(sim):
    edit(sim, MISTAKES[f"host.files.{smoke.BAD_NETWORK}.content"])
    sim.run("up", kill="changes of host-software@w1", inside=True)
    assert failure(sim)["host"] == "w1"
    assert [name for name in HOSTS if smoke.BAD_NETWORK in sim[name].disk] == ["w1"]


def test_a_bad_sysctl_stops_an_upgrade_at_one_host():
    sim = running(("cp1", "w1", "w2"))
    good = edit(sim, MISTAKES["host.sysctls.net.ipv4.ip_forward"])
    error = failure(sim, f"upgrade --to {NEW} --no-probes")
    assert (error["details"]["put_back"], error["hint"].startswith("correct the inventory")) == (["w1"], True)
    assert error["details"]["changed_hosts"] == []
    assert {host.disk.text(smoke.FORWARDING).strip() for host in sim.world.hosts.values()} == {"1"}
    sim.inventory = good
    sim.ok("resume")


def test_verify_quick_fails_if_its_pod_cannot_start(sim):
    edit(sim, "kubelet: {config: {maxPods: 0}}")
    sim.run("up --no-smoke-test")
    assert (sim.run("verify --quick").code, failure_of_quick(sim)) == (7, set(HOSTS))


def test_a_copy_of_up_records_what_up_does_whatever_its_name():
    sim = bare(("cp1", "w1"))
    sim.files["own.yml"] = (directory("playbooks") / "up.yml").read_text().replace("name: up", "name: own")
    sim.ok("playbook run own.yml")
    assert all(sim["w1"].disk.find(str(path)) for path in (BASELINE, TIMER_RECORD))


def test_verify_quick_names_the_node_and_leaves_nothing(sim):
    assert sim.ok("verify --quick --json").json["counts"] == {"passed": 58, "failed": 0, "skipped": 0}
    sim["w2"].breaks_sandboxes = True
    assert (failure_of_quick(sim), failure_of_quick(sim, "--limit w1"), leftovers(sim)) == ({"w2"}, set(), [])
    sim.lose("cp1")
    assert failure_of_quick(sim) == {"cp1", "w2"}


def test_verify_quick_works_on_a_cluster_of_kubeadm():
    sim = kubeadm().copy()
    assert "the node lists no sandbox image" in sim.run("verify --quick").stdout
    for host in ("cp1", "w1"):
        sim[host].disk.put(IMAGE_LIST, '{"registry.k8s.io/pause:3.10": {}}')
    counts = sim.ok("verify --quick --json").json["counts"]
    assert counts["passed"] and not counts["failed"]


def test_a_saved_plan_shows_where_deferred_changes_are_applied(sim):
    drop_in = "/etc/containerd/conf.d/own.toml"
    edit(sim, f"host: {{sysctls: {{vm.panic_on_oom: 1}}, files: {{{drop_in}: {{content: 'version = 3'}}}}}}")
    tasks = sim.run("plan --json --output saved.plan").json["tasks"]
    phases = {change["title"]: task["phase"] for task in tasks for change in task["changes"]}
    assert (phases["set kernel parameters"], phases[f"write {drop_in}"]) == ("sysctls", "runtime")
    sim.ok("up --plan saved.plan")
    sim.ok("plan")


def test_a_drifted_sysctl_is_repaired_at_once(sim):
    sim["w1"].sh("sysctl --write net.ipv4.ip_forward=0")
    assert [task["phase"] for task in sim.run("plan --json").json["tasks"]] == ["prepare"]


def test_status_names_the_sysctl_that_the_inventory_turns_off(sim):
    edit(sim, MISTAKES["host.sysctls.net.ipv4.ip_forward"])
    assert "stops without forwarding" in sim.ok("validate").text
    assert failure(sim, "up --no-smoke-test")["details"] == {"changed_keys": ["host.sysctls.net.ipv4.ip_forward"]}
    assert "remove it from `host.sysctls`" in sim.run("status").text


def test_a_quota_in_the_flags_must_fit_the_database(sim):
    edit(sim, "etcd: {extra_args: {quota-backend-bytes: '4096'}}")
    assert "etcd would reject writes" in failure(sim, code=5)["message"]
