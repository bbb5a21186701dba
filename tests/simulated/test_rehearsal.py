"""What the commands say of a backup that lacks a volume."""

from tests.support.simulated.clusters import KEY_FILE, running
from tests.support.simulated.outcomes import SMALL

REHEARSE = f"backup rehearse --identity {KEY_FILE}"


def volumes_proven(sim):
    return sim.ok("backup list --json").json["backups"][0]["rehearsed"]["volumes_proven"]


def test_no_command_calls_a_backup_proven_whose_volume_would_be_lost():
    sim = running(SMALL)
    sim.api.patch("persistentvolumes", "", "pv", {"spec": {"claimRef": {"namespace": "shop", "name": "data"}}})
    sim.api.patch("persistentvolumeclaims", "shop", "data", {"spec": {"volumeName": "pv"}})
    sim.ok("backup run")
    outcome = sim.run(REHEARSE)
    assert outcome.code == 9
    assert all(part in outcome.text for part in ("unproven: production-", "missing: volume of claim shop/data"))
    assert not volumes_proven(sim)

    opt_out = {"metadata": {"annotations": {"kbootstrap.io/backup": "false"}}}
    sim.api.patch("persistentvolumeclaims", "shop", "data", opt_out)
    sim.ok("backup run")
    assert "excluded: volume of claim shop/data" in sim.ok(REHEARSE).text
    assert volumes_proven(sim)
