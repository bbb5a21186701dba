"""`host.files` over the life of a cluster."""

from tests.support.simulated.clusters import running


def test_a_file_stays_while_its_source_is_missing_and_goes_with_a_reset():
    sim = running(("cp1", "w1"))
    sim["w1"].sh("echo theirs >/etc/own.conf")
    sim.files["own.conf"] = "ours\n"
    sim.inventory += "host: {files: {/etc/own.conf: own.conf}}\n"
    sim.ok("up")
    sim.ok("plan")

    del sim.files["own.conf"]
    before = sim.copy()
    assert (sim.run("up").code, sim.changes_since(before)) == (3, [])

    sim.ok("reset --yes")
    sim["w1"].sh("grep -qx theirs /etc/own.conf")
    sim["cp1"].sh("[ ! -e /etc/own.conf ]")
