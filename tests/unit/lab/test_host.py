"""Host-specific files and network identity."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.lab import network
from kbootstrap.lab.contents import contents, units
from kbootstrap.lab.nspawn.container import Container
from kbootstrap.lab.spec import HostSpec, LabSpec, Options, standard

KEY = "ssh-ed25519 AAAA"


def special() -> LabSpec:
    cp1, w1 = (standard().hosts[name] for name in ("cp1", "w1"))
    return LabSpec(hosts={"cp1": cp1, "w1": HostSpec(address=w1.address, ssh_port=2222, login="admin", jump="cp1")})


def texts(name: str, spec: LabSpec | None = None) -> dict[str, str]:
    return {str(content.path): content.text for content in contents(spec or special(), name, "0123", KEY)}


def test_a_default_host_authorizes_only_root() -> None:
    files = texts("cp1")
    assert files["etc/ssh/authorized_keys.d/root"] == f"{KEY}\n"
    assert files["etc/hostname"] == "cp1\n"
    assert files["etc/machine-id"] == "0123\n"
    assert not any("nftables" in path or "sshd_config" in path for path in files)
    assert sum("authorized_keys" in path for path in files) == 1


def test_a_host_accepts_ssh_only_from_its_jump_host() -> None:
    files = texts("w1")
    assert files["etc/ssh/sshd_config.d/port.conf"] == "Port 2222\n"
    assert [path for path in files if "authorized_keys" in path] == ["etc/ssh/authorized_keys.d/admin"]
    assert "tcp dport 2222 ip saddr != 198.18.0.11 drop" in files["etc/nftables.conf"]


def test_a_cloud_host_has_its_own_names_and_a_resolver() -> None:
    spec = LabSpec(
        options=Options(like="cloud"),
        hosts={"cp1": HostSpec(address="198.18.0.11"), "w1": HostSpec(address="198.18.0.21", resolver="dnsmasq")},
    )
    files = texts("cp1", spec)
    assert files["etc/hostname"] == "ip-198-18-0-11\n"
    assert "127.0.1.1 ip-198-18-0-11.ec2.internal ip-198-18-0-11\n" in files["etc/hosts"]
    assert "DNS=198.18.0.1\n" in files["etc/systemd/resolved.conf.d/lab.conf"]
    assert "etc/resolv.conf" not in files  # a symlink to systemd-resolved
    assert texts("w1", spec)["etc/resolv.conf"] == "nameserver 127.0.0.1\n"
    assert [unit for name in spec.hosts for unit, _ in units(spec, name)] == [
        "systemd-resolved.service",
        "dnsmasq.service",
    ]


def test_an_installer_host_has_a_domain_and_ufw_allows_ssh() -> None:
    spec = LabSpec(hosts={"w1": HostSpec(address="198.18.0.21", like="installer", ufw=True, ssh_port=2222)})
    files = texts("w1", spec)
    assert files["etc/hostname"] == "w1\n"
    assert "127.0.1.1 w1.example.com w1\n" in files["etc/hosts"]
    assert "ufw allow 2222/tcp\n" in files["etc/systemd/system/ufw.service.d/lab.conf"]


def test_a_disk_is_prepared_once(tmp_path: Path) -> None:
    host = Container(special(), "w1", tmp_path / "w1", tmp_path)
    (tmp_path / ".w1.new").mkdir()  # left by a crash
    host.prepare(KEY)
    before = (host.host_key(), (tmp_path / "w1/upper/etc/machine-id").read_text())
    assert (tmp_path / "w1/upper/etc/systemd/system/sysinit.target.wants/nftables.service").is_symlink()
    host.prepare(KEY)
    assert (host.host_key(), (tmp_path / "w1/upper/etc/machine-id").read_text()) == before
    assert [path.name for path in tmp_path.iterdir()] == ["w1"]


def test_a_worker_yields_the_cpu_to_the_control_plane(tmp_path: Path) -> None:
    assert [Container(standard(), name, tmp_path, tmp_path).boot().weight for name in ("cp1", "w1")] == [1, 0.5]


def test_hosts_have_distinct_identities(tmp_path: Path) -> None:
    for name in ("cp1", "w1"):
        Container(special(), name, tmp_path / name, tmp_path).prepare(KEY)
    assert len({(tmp_path / name / "upper/etc/machine-id").read_text() for name in ("cp1", "w1")}) == 2


@given(lab=st.text("az09-", min_size=1, max_size=11))
def test_interface_names_are_short_enough(lab: str) -> None:
    assert len(network.namespace_name(lab)) <= 15


def test_mac_addresses_are_local_stable_and_distinct() -> None:
    addresses = {network.mac_address("lab", f"bare{number}") for number in range(1, 51)}
    assert len(addresses) == 50
    assert all(int(address[:2], 16) & 0b11 == 0b10 for address in addresses)
    assert network.mac_address("lab", "cp1") == network.mac_address("lab", "cp1")
    assert network.mac_address("lab", "cp1") != network.mac_address("lab2", "cp1")
