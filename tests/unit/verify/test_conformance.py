"""What hydrophone is asked to run, and how its results are read."""

from kbootstrap.verify.conformance import Selection, hydrophone_arguments, read_results
from tests.support.golden import contexts

REPORT = """\
<testsuites><testsuite name="Kubernetes e2e suite">
  <testcase name="[SynchronizedBeforeSuite]" time="1"/>
  <testcase name="[It] [sig-apps] Job should run [Conformance]" time="4.5"/>
  <testcase name="[It] [sig-node] Pods should stop [Conformance]" time="2">
    <failure message="timed out">x</failure></testcase>
  <testcase name="[It] [sig-cli] Kubectl should not run"><skipped message="skipped"/></testcase>
  <testcase name="[It] [sig-auth] Two"><skipped message="skipped - Requires 2 nodes"/></testcase>
  <testcase name="[SynchronizedAfterSuite]"><error>interrupted</error></testcase>
</testsuite></testsuites>"""


def test_only_selected_tests_and_failed_setups_count(tmp_path):
    assert not [*read_results(tmp_path)]
    (tmp_path / "junit_01.xml").write_text(REPORT[:200])
    assert not [*read_results(tmp_path)]
    (tmp_path / "junit_01.xml").write_text(REPORT)
    assert [(one.suite, one.verdict, one.finding and one.finding.message) for one in read_results(tmp_path)] == [
        ("sig-apps", "passed", None),
        ("sig-node", "failed", "timed out"),
        ("sig-auth", "skipped", "Requires 2 nodes"),
        ("setup", "failed", "interrupted"),
    ]


def test_tests_that_evict_pods_do_not_run_in_production():
    hosts = contexts.TOPOLOGIES["vip"].hosts
    clusters = (contexts.cluster(hosts, settings) for settings in ({}, {"drills": {"production": False}}))
    skipped = [hydrophone_arguments(cluster, Selection(skip="DNS"))[1] for cluster in clusters]
    assert skipped == [r"--skip=\[Disruptive\]|\[Serial\]|DNS", "--skip=DNS"]


def test_parallel_processes_are_told_the_schedulable_nodes():
    """In `vip`, the only worker has a taint."""
    single, vip = (hydrophone_arguments(contexts.TOPOLOGIES[name], Selection())[2] for name in ("single", "vip"))
    assert single.endswith(",--allowed-not-ready-nodes=0,--num-nodes=1")
    assert vip.endswith(",--allowed-not-ready-nodes=1,--num-nodes=0")
