"""File permissions: secrets are private, and only root can change the daemons' configuration."""

from testinfra.host import Host as Remote

from kbootstrap.shell import sh
from kbootstrap.verify.layout import PrivatePath

KEY_DIRECTORIES = sh(
    t"/etc /opt/kbootstrap /usr/local/bin /usr/local/etc /var/lib/kbootstrap /var/lib/kubelet/pki /var/lib/kube-proxy "
    t"/root/.kube /home/*/.kube /home/*/.ssh /tmp /var/tmp"
)
DEPTH = 6
"""The maximum search depth: users keep whole trees in /tmp."""

KEY = '^-----BEGIN .*PRIVATE KEY-----|^ *client-key-data:|"secret": *"[A-Za-z0-9+/]{43}="'
"""A grep pattern for the key of a certificate, of a kubeconfig or of encryption at rest."""

CONFIG_PATHS = sh(
    t"/etc/kubernetes /etc/containerd /etc/cni /etc/crictl.yaml /etc/etcd /etc/flannel /etc/kbootstrap "
    t"/opt/kbootstrap /opt/cni /var/lib/kube-proxy /var/lib/kubelet/config.yaml /etc/modules-load.d /etc/sysctl.d "
    t"/etc/systemd/system"
)


def test_secret(host: Remote, secret: PrivatePath) -> None:
    """Only root or the daemon's user can access the secret."""
    file = host.file(secret.path)
    assert file.exists, f"{secret.path} is missing"
    assert file.user in {"root", secret.owner}, f"{secret.path} has the wrong owner"
    assert f"{file.mode:04o}" == "0600", f"{secret.path} has the wrong mode"


def test_folder(host: Remote, directory: PrivatePath) -> None:
    """Only the owner can access the directory."""
    file = host.file(directory.path)
    assert file.exists, f"{directory.path} is missing"
    assert file.user == directory.owner, f"{directory.path} has the wrong owner"
    assert f"{file.mode:04o}" == "0700", f"{directory.path} has the wrong mode"


def test_no_world_readable_key(host: Remote) -> None:
    """No private key is world-readable."""
    found = host.run(
        sh(
            t"find -H {KEY_DIRECTORIES} -maxdepth {DEPTH} -xdev -type f -perm /o=r -size -1024k "
            t"-exec grep --files-with-matches --no-messages --extended-regexp '{KEY}' {{}} + 2>/dev/null"
        )
    )
    assert found.stdout.splitlines() == [], "these private keys are world-readable"


def test_only_root_changes_configuration(host: Remote) -> None:
    """Only root can change the daemons' configuration."""
    found = host.run(
        sh(
            t"find -H {CONFIG_PATHS} -xdev ! -type l "
            t"\\( -perm /g=w,o=w -o ! -user root ! -path '/etc/kubernetes/pki/etcd/*' \\) 2>/dev/null"
        )
    )
    assert found.stdout.splitlines() == [], "users other than root can change these files"
