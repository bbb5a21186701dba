"""What works with `ssh HOST` works here: each configuration is tried with both, against real servers."""

import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.model.cluster import Host
from kbootstrap.transport.ssh import connect, connect_all
from tests.support.ssh.server import Server, make_key, refusal, works

pytestmark = pytest.mark.long

AddKey = Callable[[Path], None]
MakeServer = Callable[..., Server]


class Configuration:
    """An OpenSSH configuration, and a host that takes everything from it."""

    def __init__(self, file: Path, server: Server) -> None:
        self.file = file
        self.host = replace(
            server.host(port=22, identity_file=None, known_hosts=None, agent=True, config_file=file),
            ssh_address="target",
        )

    def write(self, text: str) -> None:
        self.file.write_text(text)

    def works(self, address: str = "target") -> bool:
        """Whether a login works; fails when `ssh` and kbootstrap do not agree."""
        with_ssh = subprocess.run(
            ["ssh", "-F", self.file, "-o", "BatchMode=yes", "-l", self.host.ssh.user, address, "true"],
            check=False,
            capture_output=True,
            text=True,
        )
        host = replace(self.host, ssh_address=address)
        if with_ssh.returncode == 0:
            assert works(connect(host))
            return True
        print(with_ssh.stderr, refusal(host))  # noqa: T201 - says why when a test fails
        return False


def block(name: str, server: Server, *more: str) -> str:
    """A Host block for a server, with its own identity and known_hosts files."""
    lines = (
        f"Host {name}",
        "HostName 127.0.0.1",
        f"Port {server.port}",
        f"IdentityFile {server.user_key}",
        f"UserKnownHostsFile {server.known_hosts}",
        "GlobalKnownHostsFile none",
    )
    return "\n ".join((*lines, *more)) + "\n"


@pytest.fixture(autouse=True)
def _no_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)


@pytest.fixture
def configuration(tmp_path: Path, server: Server) -> Configuration:
    return Configuration(tmp_path / "config", server)


def lock(key: Path) -> None:
    """Gives a key a passphrase, and leaves only the private file."""
    subprocess.run(["ssh-keygen", "-q", "-p", "-N", "locked", "-f", key], check=True, capture_output=True)
    key.with_suffix(".pub").unlink()


def fill(agent: AddKey, directory: Path) -> None:
    """Add more keys than MaxAuthTries allows."""
    for number in range(7):
        make_key(directory / f"other{number}")
        agent(directory / f"other{number}")


class TestKeys:
    """Identity files, agents and certificates."""

    def test_identities_only_uses_the_agents_copy_of_an_encrypted_key(
        self, server: Server, agent: AddKey, configuration: Configuration, tmp_path: Path
    ) -> None:
        fill(agent, tmp_path)
        agent(server.user_key)
        lock(server.user_key)
        configuration.write(block("target", server, "IdentitiesOnly yes"))
        assert configuration.works()

    def test_identities_only_uses_the_agent_key_named_by_a_public_key_file(
        self, server: Server, agent: AddKey, configuration: Configuration, tmp_path: Path
    ) -> None:
        fill(agent, tmp_path)
        agent(server.user_key)
        server.user_key.unlink()
        configuration.write(block("target", server, "IdentitiesOnly yes").replace("user_key", "user_key.pub"))
        assert configuration.works()

    def test_identity_agent(
        self,
        server: Server,
        agent: AddKey,
        configuration: Configuration,
        monkeypatch: pytest.MonkeyPatch,
        tmp_path: Path,
    ) -> None:
        agent(server.user_key)
        server.user_key.unlink()
        (tmp_path / "a directory").mkdir()
        (tmp_path / "a directory/agent.sock").symlink_to(tmp_path / "agent")
        plain = block("target", server)
        configuration.write(plain)
        assert configuration.works()
        configuration.write(plain + " IdentityAgent none\n")
        assert not configuration.works()
        monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "gone"))
        monkeypatch.setenv("OTHER_AGENT", str(tmp_path / "agent"))
        assert not configuration.works()
        for setting in (f'"{tmp_path}/a directory/agent.sock"', "$OTHER_AGENT"):
            configuration.write(f"{plain} IdentityAgent {setting}\n")
            assert configuration.works()

    @pytest.mark.parametrize("kind", ["ed25519", "rsa", "ecdsa"])
    def test_certificates(
        self, make_server: MakeServer, agent: AddKey, configuration: Configuration, tmp_path: Path, kind: str
    ) -> None:
        make_key(tmp_path / "ca")
        server = make_server(TrustedUserCAKeys=str(tmp_path / "ca.pub"))
        key, public = server.user_key, server.user_key.with_suffix(".pub")
        key.unlink()
        make_key(key, kind)
        configuration.write(block("target", server))
        assert not configuration.works()
        user = configuration.host.ssh.user
        subprocess.run(
            ["ssh-keygen", "-q", "-s", tmp_path / "ca", "-I", "me", "-n", user, public],
            check=True,
            capture_output=True,
        )
        beside = key.with_name("user_key-cert.pub")
        assert configuration.works()
        # In the agent, with its key.
        agent(key)
        key.rename(tmp_path / "key")
        certificate = beside.rename(tmp_path / "certificate.pub")
        configuration.write("Host target\n IdentityFile none\n" + block("target", server))
        assert configuration.works()
        # In a file, with its key in the agent.
        subprocess.run(["ssh-add", "-q", "-D"], check=True, capture_output=True)
        agent(tmp_path / "key")
        assert not configuration.works()
        configuration.write(block("target", server, f"CertificateFile {certificate}"))
        assert configuration.works()

    def test_missing_identity_files_use_no_attempts(self, server: Server, configuration: Configuration) -> None:
        files = "".join(f" IdentityFile ~/.ssh/none{number}\n" for number in range(9))
        configuration.write(f"Host target\n{files}{block('target', server)}")
        assert configuration.works()


class TestRoutes:
    """Jump hosts and proxy commands."""

    def test_two_chained_bastions_with_keys_ports_and_known_hosts_of_their_own(
        self, make_server: MakeServer, server: Server, configuration: Configuration
    ) -> None:
        outer, inner = make_server(), make_server()
        configuration.write(
            block("target", server, "ProxyJump inner")
            + block("inner", inner, "ProxyJump outer")
            + block("outer", outer)
        )
        assert configuration.works()
        for hop in (outer, inner):
            assert hop.log.count("Accepted publickey") == 2
        outer.known_hosts.write_text("")
        assert not configuration.works()

    def test_an_encrypted_key_in_the_agent_works_for_the_bastion(
        self, make_server: MakeServer, server: Server, configuration: Configuration, agent: AddKey
    ) -> None:
        gate = make_server()
        agent(gate.user_key)
        lock(gate.user_key)
        text = block("target", server, "ProxyJump gate") + block("gate", gate, "IdentitiesOnly yes")
        configuration.write(text)
        assert configuration.works()

    @pytest.mark.parametrize("setting", ["ProxyCommand none", "ProxyJump none"])
    def test_a_host_can_opt_out_of_a_wildcard_jump_or_proxy(
        self, server: Server, configuration: Configuration, setting: str
    ) -> None:
        configuration.write(block("target", server, setting) + "Host *\n ProxyJump nobody.invalid\n")
        assert configuration.works()

    def test_proxy_commands_run_in_a_shell(
        self, make_server: MakeServer, server: Server, configuration: Configuration, tmp_path: Path
    ) -> None:
        gate = make_server()
        through = f"ssh -F {configuration.file} -W %h:%p gate"
        for command in (through, f"{through} 2>/dev/null", f'sh -c "{through} 2>>{tmp_path}/log"'):
            configuration.write(block("target", server, f"ProxyCommand {command}") + block("gate", gate))
            assert configuration.works()
        configuration.write(block("target", server, "ProxyCommand echo no way there >&2; exit 1"))
        assert not configuration.works()
        assert "no way there" in (refusal(configuration.host).output or "")

    def test_proxy_commands_of_many_hosts_do_not_overrun_the_bastion(
        self, make_server: MakeServer, server: Server, configuration: Configuration
    ) -> None:
        gate = make_server(MaxStartups="10")
        through = f"ProxyCommand ssh -F {configuration.file} -W %h:%p gate"
        configuration.write(block("target", server, through) + block("gate", gate, "KexAlgorithms curve25519-sha256"))
        found = connect_all([replace(configuration.host, name=f"w{number}") for number in range(40)])
        assert [str(one) for one in found.values() if isinstance(one, Exception) or not works(one)] == []

    def test_the_bastion_has_a_proxy_command(
        self, make_server: MakeServer, server: Server, configuration: Configuration, tmp_path: Path
    ) -> None:
        gate, first = make_server(), make_server()
        configuration.write(
            block("target", server, "ProxyJump gate")
            + block("gate", gate, f"ProxyCommand ssh -F {configuration.file} -W %h:%p first")
            + block("first", first)
        )
        assert configuration.works()
        assert first.log.count("Accepted publickey") == 2


class TestFiles:
    """Configuration file syntax and host keys."""

    def test_an_include_in_a_host_block_applies_to_its_hosts(
        self, server: Server, configuration: Configuration, tmp_path: Path
    ) -> None:
        (tmp_path / "site").write_text("Host *\n Port 1\n ProxyJump nobody.invalid\n")
        configuration.write(f"Host elsewhere\n Include {tmp_path}/site\n{block('target', server)}")
        assert configuration.works()

    def test_included_directories_have_hidden_files(
        self, server: Server, configuration: Configuration, tmp_path: Path
    ) -> None:
        (tmp_path / "config.d").mkdir()
        (tmp_path / "config.d/.site.swp").write_text("Port 1\n")
        (tmp_path / "beside").write_text("Port 1\n")
        configuration.write(f"Include {tmp_path}/config.d/* beside\n{block('target', server)}")
        assert configuration.works()

    def test_match(self, server: Server, configuration: Configuration, tmp_path: Path) -> None:
        (tmp_path / "here").touch()
        configuration.write(
            f'Match exec "test ! -e {tmp_path}/here"\n Port 1\nMatch originalhost target user nobody\n Port 1\n'
            f"Match host target !exec false\n{block('target', server).partition(chr(10))[2]}"
        )
        assert configuration.works()

    @pytest.mark.parametrize("criterion", ["localnetwork 192.0.2.0/24", "tagged other", "nonsense x"])
    def test_unknown_match_criteria_behave_as_in_openssh(
        self, server: Server, configuration: Configuration, criterion: str
    ) -> None:
        """The first two exist since OpenSSH 9.4 and do not match here; older versions reject them."""
        lines = block("target", server).partition("\n")[2]
        configuration.write(f"Match {criterion}\n{lines}Host target\n HostName 127.0.0.1\n Port 1\n")
        assert not configuration.works()

    def test_comments_and_tokens(
        self, server: Server, configuration: Configuration, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
    ) -> None:
        monkeypatch.setenv("PLACE", str(tmp_path))
        shutil.copy(server.known_hosts, tmp_path / "known of known-as")
        (tmp_path / "known of known-as").write_text(
            server.known_hosts.read_text().replace(f"[127.0.0.1]:{server.port}", "known-as")
        )
        shutil.copy(server.user_key, tmp_path / "key of target")
        configuration.write(
            f"Host target\n HostName 127.0.0.1\n Port {server.port} # not 22\n HostKeyAlias known-as\n"
            ' IdentityFile "${PLACE}/key of %n"\n UserKnownHostsFile "${PLACE}/known of %k"\n'
        )
        assert configuration.works()

    def test_hosts_behind_port_forwarding_have_keys_of_their_own(
        self, make_server: MakeServer, server: Server, configuration: Configuration, tmp_path: Path
    ) -> None:
        """One address, and for port 22 a key that none of them has."""
        other = make_server()
        make_key(tmp_path / "router")
        kind, blob, *_ = (tmp_path / "router.pub").read_text().split()
        known = tmp_path / "known"
        for address in ("target", "other"):
            # Both ssh and kbootstrap must see an unknown host.
            for login in (configuration.works, lambda name: works(connect(_at(configuration.host, name)))):
                known.write_text(f"127.0.0.1 {kind} {blob}\n")
                text = block("target", server) + block("other", other)
                for one in (server, other):
                    text = text.replace(str(one.known_hosts), str(known))
                configuration.write(f"StrictHostKeyChecking accept-new\n{text}")
                assert login(address)
        assert len(known.read_text().splitlines()) == 2

    @pytest.mark.parametrize(
        ("kind", "options", "works"),
        [
            ("ed25519", "-n 127.0.0.1,other -V +1d", True),
            ("ecdsa", "-n 127.0.0.1", True),
            ("rsa", "-n 127.0.0.1", True),
            ("rsa", "-n 127.0.0.1 -t ssh-rsa", False),  # by SHA-1
            ("ed25519", "-n other", False),
            ("ed25519", "-n 127.0.0.1 -V 20200101:20200102", False),
            ("ed25519", "-n 127.0.0.1 -V 29990101:29990102", False),
            ("ed25519", "-n 127.0.0.1 -O critical:new", False),
        ],
    )
    def test_host_certificates(
        self, server: Server, configuration: Configuration, tmp_path: Path, kind: str, options: str, works: bool
    ) -> None:
        ca = tmp_path / "ca"
        make_key(ca, kind)
        server.certify(ca, options)
        key = ca.with_suffix(".pub").read_text()
        configuration.write(block("target", server))
        server.known_hosts.write_text(f"@cert-authority * {key}")
        assert configuration.works() == works
        if works:
            server.known_hosts.write_text(f"@cert-authority * {key}@revoked * {key}")
            assert not configuration.works()
            server.known_hosts.write_text(f"@cert-authority other {key}")
            assert not configuration.works()
        else:
            assert "its certificate " in refusal(configuration.host).message

    def test_hosts_whose_keys_are_not_stored(self, server: Server, configuration: Configuration) -> None:
        text = block("target", server).replace(str(server.known_hosts), "/dev/null")
        configuration.write(text)
        assert not configuration.works()
        configuration.write(f"StrictHostKeyChecking no\n{text}")
        assert configuration.works()


def _at(host: Host, address: str) -> Host:
    return replace(host, ssh_address=address)
