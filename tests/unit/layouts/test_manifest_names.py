"""kubeadm's static pods are found by their names, whatever their files are called."""

import pytest

from kbootstrap.layouts.kubeadm import KUBEADM, MANIFESTS
from tests.support.local_host import shell

POD = "kind: Pod\nmetadata:\n  name: {}\nspec:\n  volumes:\n  - hostPath: {{}}\n    name: etcd\n"


@pytest.mark.parametrize("file", ["etcd.yaml", "etcd-external.yaml", "my etcd.yml"])
def test_a_static_pod_is_stopped_and_started_under_any_file_name(tmp_path, file):
    def visible_after(script):
        shell("systemctl() { false; }\n" + script.replace(str(MANIFESTS), str(tmp_path)), "-eu").require()
        return {path.name for path in tmp_path.glob("[!.]*")}

    (tmp_path / "backup.yaml").write_text(POD.format("etcd-backup"))
    (tmp_path / file).write_text(POD.format("etcd"))
    assert visible_after(KUBEADM.stop("etcd.service")) == {"backup.yaml"}
    assert visible_after(KUBEADM.start("etcd.service")) == {"backup.yaml", file}
