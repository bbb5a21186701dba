"""The files of an adopted host come back, in a real shell."""

from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.layouts.setup import ARCHIVE, MASK
from kbootstrap.operations.reset.adopted import RESTORE_FORMER_FILES
from tests.support.local_host import shell


def test_missing_files_come_back_and_others_stay(tmp_path):
    root, saved, drop_ins = tmp_path / "root", tmp_path / "files", tmp_path / "kubelet.service.d"
    files = {saved / "opt/bin/a b": "old", saved / "newer": "old", root / "newer": "new"}
    for path, text in (files | {drop_ins / "10.conf": MASK, drop_ins / "own.conf": ""}).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    script = RESTORE_FORMER_FILES.script.replace(str(ARCHIVE), str(tmp_path))
    script = script.replace(str(UNIT_DIRECTORY), str(tmp_path)).replace(" path=", f" path=/.{root}")
    assert str(root) in script
    for _ in range(2):
        assert shell(f"set -eu; umask 077; systemctl() {{ :; }}\n{script}").ok
    assert [(root / name).read_text() for name in ("opt/bin/a b", "newer")] == ["old", "new"]
    assert (root / "opt").stat().st_mode & 0o777 == 0o755
    assert [path.name for path in drop_ins.iterdir()] == ["own.conf"]
