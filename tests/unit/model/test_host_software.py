"""Packages, modules, services and files for hosts, and flannel's MTU and backend, as people write them."""

import pytest

from kbootstrap.errors import InvalidInput
from tests.support.inventories import BASE, DUAL


def refusal(loader, text):
    with pytest.raises(InvalidInput) as raised:
        loader.load(text)
    return " ".join(f"{problem.message} {problem.hint}" for problem in raised.value.problems)


@pytest.mark.parametrize(
    ("more", "mode"),
    [
        ("", 0o644),
        ("secret: true", 0o600),
        *((f"mode: {text}", 0o755) for text in ("755", "0755", "0o755", "'0755'")),
        ("mode: 0644, secret: true", 0o644),
        ("mode: 4755", 0o4755),
    ],
)
def test_a_mode_is_always_octal(loader, more, mode):
    cluster = loader.load(f"{BASE}host: {{files: {{/etc/a: {{content: '', {more}}}}}}}")
    assert cluster.settings.host.files["/etc/a"].permissions == mode


def test_a_groups_file_replaces_that_of_the_top_level(loader):
    cluster = loader.load(
        f"{BASE}host: {{files: {{/etc/a: {{content: a, mode: 700}}, /etc/b: {{content: b}}}}}}\n"
        "groups: {storage: {hosts: [w1], host: "
        "{modules: [dm-crypt], services: [iscsid], files: {/etc/a: inventory.yml}}}}"
    )
    own = cluster.settings_for(cluster.host("w1")).host
    assert (own.modules, own.services, [*own.files]) == (("dm_crypt",), ("iscsid.service",), ["/etc/a", "/etc/b"])
    file = own.files["/etc/a"]
    assert (file.source.is_absolute(), file.content, file.permissions) == (True, None, 0o644)


@pytest.mark.parametrize(
    ("section", "words"),
    [
        ("packages: [nginx-]", "not a package name"),
        ("packages: [open-iscsi=2.1]", "without versions"),
        ("packages: [open-iscsi nfs-common]", "not a package name"),
        ("modules: [rbd.ko]", "lsmod"),
        ("services: [--all]", "not the name of a systemd unit"),
        ("files: {local.conf: /etc/a}", "PATH_ON_HOSTS: LOCAL_FILE"),
        ("files: {/etc/a/: {content: a}}", "not the absolute path"),
        ("files: {/etc/a/../hosts: {content: a}}", "not the absolute path"),
        ("files: {/etc/./hosts: {content: a}}", "not the absolute path"),
        ("files: {/etc/a: missing}", "cannot be read"),
        ("files: {/etc/a: null}", "either 'source' or 'content'"),
        ("files: {/etc/a: {content: a, source: b}}", "either 'source' or 'content'"),
        ("files: {/etc/a: {content: a, mode: 493}}", "not a file mode"),
        ("files: {/etc/a: {content: a, mode: +x}}", "not a file mode"),
        ("files: {/etc/kubernetes/manifests: {content: a}}", "is a directory"),
        ("files: {/etc/kubernetes/manifests/etcd.yaml: {content: a}}", "systemd units"),
        ("files: {/var/lib/kubelet/config.yaml: {content: a}}", "kubelet.config"),
        ("files: {/proc/sys/vm/swappiness: {content: '1'}}", "host.sysctls"),
    ],
)
def test_mistakes_are_refused(loader, section, words):
    assert words in refusal(loader, f"{BASE}host: {{{section}}}")


@pytest.mark.parametrize(
    ("entry", "words"),
    [
        ("/opt/a: {content: '#!/bin/sh'}", "will not be executable"),
        ("/opt/a: {content: '#!/bin/sh ${HOME}', mode: 755}", ""),
        ("/etc/kubernetes/manifests/a.yaml: {content: 'kind: DaemonSet'}", "exactly one Pod"),
        ("/etc/kubernetes/manifests/a.yaml: {content: 'kind: ['}", "exactly one Pod"),
        ("/etc/kubernetes/manifests/a.yaml: {content: 'kind: Pod'}", ""),
        ("/etc/kubernetes/cloud.conf: {content: a}", ""),
        ("/etc/systemd/system/kubelet.service.d/10-own.conf: {content: a}", ""),
    ],
)
def test_files_that_would_not_work_get_a_warning(loader, entry, words):
    loader.load(f"{BASE}host: {{files: {{{entry}}}}}")
    assert [words in str(note) for note in loader.notes] == ([True] if words else [])


def test_flannel_settings_that_cannot_work_are_refused(loader):
    assert "of 1350 between nodes" in refusal(loader, f"{DUAL}flannel: {{mtu: 1349}}")
    assert "wireguard_port" in refusal(loader, f"{BASE}flannel: {{backend: wireguard, port: 51820}}")
    moving = f"{BASE}network: {{former_pods: [10.1.0.0/16]}}\nflannel: {{backend: wireguard}}"
    assert "cannot be migrated with WireGuard" in refusal(loader, moving)
