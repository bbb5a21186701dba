"""Whatever happens over months, the backups' retention, `latest`, `backup list` and `status` never prefer the worse."""

import hashlib
import json
import random
import shutil
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kbootstrap.agent.files import unix_time
from kbootstrap.agent.storage.retention import period_of
from kbootstrap.backups.archives.chains import ChainIndex
from kbootstrap.backups.archives.errors import BackupIncomplete, BackupMissing, BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection, find_backup
from kbootstrap.backups.archives.sources import DirectoryPath
from kbootstrap.events import ignore
from kbootstrap.facts.installed.backups import BackupListing, Location
from kbootstrap.facts.installed.changes import HostChanges, parse_segment
from kbootstrap.health.status.backups import OVERDUE, restorable_windows, summarize
from tests.support.backup_months import DAY, HOUR, KEEP, Months, content_of
from tests.support.preflight_facts import cluster
from tests.support.seeds import seeds

CLUSTER = cluster()


def copies(directory):
    sizes = {file.name: file.stat().st_size for file in directory.glob("demo-*")}
    return Location(sizes, dict(DirectoryPath(directory).records()) if sizes else {}).copies()


def contents(directory):
    """What a location can truly restore."""
    return {copy.id: content for copy in copies(directory) if (content := content_of(directory / f"{copy.id}.tar.age"))}


def chains(directory):
    segments = ((parse_segment(file.name), file) for file in directory.glob("changes/[0-9]*/*.age"))
    segments = (*segments, *((parse_segment(file.name), file) for file in directory.glob("changes/*.age")))
    intact = [one for one, file in segments if hashlib.sha256(file.read_bytes()).hexdigest().startswith(one.digest)]
    return ChainIndex(copies(directory), intact)


def at(seconds):
    return datetime.fromtimestamp(seconds, UTC)


def restorable_moments(world, directory):
    index = chains(directory) if world.continuous else None
    return {hours for hours in (1, 20, 47) if index and index.chain_to(at(world.began - hours * HOUR))}


def best_by_period(found, kind):
    return {period_of(kind, one.taken): one.written for one in sorted(found, key=lambda one: one.written)}


@contextmanager
def no_deletion_makes_it_worse(world, host):
    world.began, places = world.now, (host.directory, world.target.directory)
    before, logged = [(contents(place), restorable_moments(world, place)) for place in places], len(world.log)
    yield
    for place, (old, moments) in zip(places, before, strict=True):
        new = contents(place)
        assert all(name in str(world.log[logged:]) for name in old.keys() - new.keys()), "each deletion is logged"
        # A wrong clock that only one peer contradicts is not corrected, so the day of its backups is unknown.
        dated = [one for name, one in (old | new).items() if abs(unix_time(name[5:]) - one.taken) < 60]
        for kind in ("daily", "monthly"):
            had, has = best_by_period(dated, kind), best_by_period(new.values(), kind)
            periods = sorted({period_of(kind, one.taken) for one in dated if one.had_quorum})
            for period in periods[-KEEP[kind] :]:
                assert has.get(period, 0) >= had[period], f"{host.name} has deleted the best of {period} in {place}"
        assert restorable_moments(world, place) >= moments, f"{host.name} has cut the window in {place}"


def require_right_latest(world):
    found = contents(world.target.directory).values()
    selection = BackupSelection(Path(), origin=str(world.target.top))
    own = replace(CLUSTER, forks=world.forks)
    with suppress(BackupIncomplete, BackupMissing), find_backup(own, selection, ignore) as latest:
        assert latest.fetched.listing.forks == world.forks, "it is of another line"
        etcd_id = int(latest.fetched.listing.cluster_id, 16)
        revision = latest.chain.segments[-1].last if latest.chain else latest.fetched.listing.revision
        if content_of(world.target.directory / latest.fetched.listing.file.name):  # otherwise `restore` refuses it
            assert all(revision >= one.revision for one in found if one.etcd_id == etcd_id), "a higher revision exists"
            assert all(etcd_id >= one.etcd_id for one in found if one.had_quorum), "a restore has ended its history"
        return revision
    return None


def require_complete_offers(world):
    host = next((host for host in world.hosts if host.is_on), None)
    if host is None or not world.continuous or world.target.fault in ("unreachable", "unmounted"):
        return
    world.command(host, "refresh")
    listed = HostChanges("").value(world.command(host, "show-changes").encode()).chains.get("disk", ())
    index = chains(world.target.directory)
    for window in restorable_windows({"disk": listed}, {"disk": copies(world.target.directory)}):
        for moment in (window.since, window.since + (window.until - window.since) / 2, window.until):
            assert index.chain_to(moment), f"{moment} is offered, but a piece is damaged"


def require_reported_lack(world):
    hosts = [host for host in world.hosts if host.is_on]
    listings = {
        host.name: BackupListing({"local": copies(host.directory)}, None, "", timedelta(1), world.forks)
        for host in hosts
    }
    overview = summarize(listings, None, [], at(world.now))
    results = [json.loads(file.read_text())["ok"] for host in hosts for file in host.directory.glob("last.json")]

    def lacks_backup(*places):
        taken = (one.taken for place in places for one in contents(place).values() if one.had_quorum)
        return world.now - max(taken, default=0) > OVERDUE * DAY

    is_overdue = overview.overdue or overview.recovery_point is None
    assert is_overdue or not lacks_backup(*(host.directory for host in hosts))
    assert is_overdue or not all(results) or not lacks_backup(world.target.directory), "nothing reaches the target"


def live(world, days=1):
    for _ in range(days):
        world.live()
        require_right_latest(world)
        require_complete_offers(world)
        require_reported_lack(world)
        assert not world.target.beneath.exists(), "a host has written beneath the mount point"


def heal(world):
    world.target.fault, world.target.omits, world.has_timers = "", lambda _name: False, True
    for host in world.hosts:
        if host.frozen or not host.is_on:
            host.compacted = world.etcd[1]
        host.frozen, host.is_on, host.skew = None, True, 0


def inject(world, chance, *, is_alone=True):
    host = chance.choice(world.hosts)
    match chance.randrange(12):
        case 0 | 1:
            host.frozen = host.frozen or world.etcd
        case 2 if not any(other.skew for other in world.hosts):
            host.skew = chance.choice((-400, -3, -0.3, 0.3, 3, 400)) * DAY
        case 3:
            host.is_on = False
        case 4 | 5:
            world.target.fault = chance.choice(("kills", "kills", "full", "unreachable", "unmounted"))
        case 6:
            salt = chance.random()
            world.target.omits = lambda name: random.Random(f"{salt}{name}").random() < 0.15
        case 7:
            world.restore()
        case 8:
            world.has_timers = False
        case 9 if is_alone and world.has_timers and world.has_quorum:
            shutil.rmtree(world.target.directory, ignore_errors=True)
        case 10 | 11:  # all hosts are off
            world.now += chance.randint(3, 25) * DAY


@pytest.fixture
def months(tmp_path):
    return lambda **options: Months(tmp_path, no_deletion_makes_it_worse, **options).running()


@pytest.mark.parametrize("seed", seeds(3))
def test_a_drawn_history(months, seed):
    chance = random.Random(seed)
    with months(continuous=seed % 2, append_only=seed % 4 == 1) as world:
        for _ in range(5):
            for _ in range(chance.randint(1, 3)):
                live(world)
                inject(world, chance)
            live(world, chance.randint(1, 3))
            heal(world)
        live(world, 2)
        world.pass_time(60)
        revision = world.etcd[1]
        world.command(world.hosts[0], "run")
        assert require_right_latest(world) == revision, "everything recovers"


def files_of_others(world):
    """All that is at the target, but for the cluster's own line."""
    own, files = world.target.directory, (file for file in world.target.top.rglob("*") if file.is_file())
    return {file: file.read_bytes() for file in files if own not in file.parents or own / "forks" in file.parents}


def live_together(worlds, days=1):
    """Each cluster lives the same days, so that their backups fall into the same seconds."""
    for _ in range(days):
        began = max(world.now for world in worlds)
        for world in worlds:
            world.now, before = began, files_of_others(world)
            with world.running():
                live(world)
            assert files_of_others(world) == before, "a cluster has changed another's backups"


def on_bare_hosts(world, arguments="latest"):
    """The lineage of what `restore` takes."""
    name, _, to = arguments.partition(" --to ")
    selection = BackupSelection(Path(), name, str(world.target.top), to=to or None)
    with world.running(), find_backup(CLUSTER, selection, ignore) as found:
        return found.fetched.listing.forks


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(4))
def test_a_drawn_history_with_copies(tmp_path, seed):
    chance = random.Random(seed)
    worlds = [Months(tmp_path, no_deletion_makes_it_worse, continuous=seed % 2, append_only=seed % 8 == 3)]
    live_together(worlds)
    for name in ("aaaaaaaa", "bbbbbbbb"):
        worlds.append(chance.choice(worlds).copy(name))
        for world in worlds:
            inject(world, chance, is_alone=False)
        live_together(worlds, chance.randint(1, 2))
        for world in worlds:
            heal(world)
    live_together(worlds)
    with pytest.raises(BackupUnusable, match="more than one may be yours") as refusal:
        on_bare_hosts(worlds[0])
    offers = [line.rpartition(": ")[2] for line in refusal.value.output.splitlines()]
    assert [on_bare_hosts(worlds[0], offer) for offer in offers] == [world.forks for world in worlds]


@pytest.mark.parametrize("continuous", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_copy_beside_its_original(tmp_path, continuous):
    original = Months(tmp_path, no_deletion_makes_it_worse, continuous=continuous)
    live_together([original])
    live_together([original, original.copy("aaaaaaaa")], 2)


@pytest.mark.parametrize("continuous", [False, True])
def test_one_disaster_after_another(tmp_path, continuous):
    world = Months(tmp_path, no_deletion_makes_it_worse, continuous=continuous)
    for name in ("aaaaaaaa", "bbbbbbbb", "cccccccc"):
        live_together([world])
        assert on_bare_hosts(world) == world.forks
        world.pass_time(HOUR)
        world = world.copy(name)


def test_a_member_that_is_cut_off(months):
    with months() as world:
        live(world, 3)
        world.hosts[2].frozen = world.etcd
        live(world, 6)
        assert [one.had_quorum for one in contents(world.hosts[2].directory).values()].count(False) == 1


def test_a_stale_backup_reaches_an_append_only_target_after_a_killed_upload(months):
    with months(append_only=True) as world:
        host = world.hosts[0]
        host.frozen, world.target.fault = world.etcd, "kills"
        for _ in range(5):
            world.pass_time(HOUR)
            world.command(host, "run")
        assert (len(contents(world.target.directory)), len(contents(host.directory))) == (1, 2)


def test_a_wrong_clock_stays_corrected_while_a_peer_is_down(months):
    with months(continuous=True) as world:
        world.hosts[0].skew = 3 * DAY
        live(world)
        world.hosts[1].is_on = False
        live(world)
        assert max(parse_segment(file.name).until for file in world.hosts[0].directory.glob("changes/*.age")) < at(
            world.now + 60
        )


def test_a_target_that_is_not_mounted(months):
    with months() as world:
        world.target.fault = "unmounted"
        live(world)
        assert "/mnt/backup is not mounted" in (world.hosts[0].directory / "last.json").read_text()
        heal(world)
        live(world)
        assert len(contents(world.target.directory)) == 3


def test_listings_of_an_append_only_target_do_not_grow_with_its_age(months):
    with months(continuous=True, append_only=True) as world:
        counts = []
        for days in (3, 2):
            world.live(days)
            world.target.listed = 0
            world.command(world.hosts[0], "refresh")
            counts.append(world.target.listed)
        assert counts[0] >= counts[1] > 0


def test_an_upload_that_is_killed_at_an_append_only_target(months):
    with months(continuous=True, append_only=True) as world:
        live(world)
        world.pass_time(HOUR)
        world.target.fault = "kills"
        world.record()
        require_complete_offers(world)
        live(world)
        assert chains(world.target.directory).chain_to(at(world.now - HOUR))


@pytest.mark.parametrize("suffix", [".json", ".tar.age"])
def test_a_listing_that_omits_a_file_of_a_monthly_backup(months, suffix):
    with months() as world:
        live(world)
        world.now += 70 * DAY
        world.target.omits = f"{max(contents(world.target.directory))}{suffix}".__eq__
        live(world, 3)


def test_a_listing_that_omits_the_segment_of_the_first_snapshot(months):
    with months(continuous=True) as world:
        live(world, 2)
        world.target.omits = min(file.name for file in world.target.directory.glob("changes/*/*")).__eq__
        world.pass_time(2 * HOUR)
        world.command(world.hosts[0], "run")


@pytest.mark.parametrize("days", [3, -3])
def test_a_wrong_clock(months, days):
    with months(continuous=True) as world:
        live(world, 3)
        world.hosts[2].skew = days * DAY
        live(world)
        heal(world)
        live(world)


def test_a_daily_schedule_needs_no_further_snapshot(months):
    with months(continuous=True) as world:
        world.live(2)
        before = world.snapshots
        world.live(3)
        assert world.snapshots - before == 3 * len(world.hosts)
