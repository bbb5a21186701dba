"""The simulator behaves like what it stands for, and cannot act on this machine."""

import subprocess

import pytest

from tests.support.simulated.clusters import NEW, OLD, bare, secrets
from tests.support.simulated.shell.interpreter import Shell
from tests.support.simulated.shell.syntax import Unsupported
from tests.support.simulated.world.apiserver import is_ready

SCRIPTS = r"""
set -e; false && true; ! true; echo 1; (false; echo 2) || echo 3; (false; echo 4); echo 5
set -e; f() { false; echo 1; return 3; }; if f; then :; elif [ $? = 3 ]; then echo 2; fi; x=$(exit 4); echo 3
set -u; echo "${a:-1}" ${b:=2} $b ${b:+3} ${#b}; echo $c; echo 4
a=/x/y.tar.gz; echo ${a##*/} ${a#*/} ${a%.*} ${a%%.*} "${a%"*"}" $(( (7 + 99) / 100 + 5 % 3 ))
a=' 1  2 '; set -- "$a" x$a "" $none; for one; do printf '[%s]' "$one"; done; shift; printf '%s-%s\n' "$@" $#
touch a.x b.x .c.x; echo *.x "*.x" *.y; case a.x in "*.x") echo 1 ;; b|*.x) echo 2 ;; esac
for a in 1 2; do for b in 3 4; do [ $b = 3 ] || continue 2; echo $a$b; done; echo no; done
a=$({ echo 1; echo 2 >&2; } 2>&1 >/dev/null); echo $a >f; echo 3 >>f; while read -r b; do echo "<$b>"; done <f
trap 'echo end' EXIT; a=1; (a=2); echo 3 | read -r a; a=4 true; echo $a; exit 7
mkdir -p a/b c/d; mv -T a c || echo 1; rmdir a || echo 2; rm c || echo 3; ln -s a l; touch l/b/f; rm -r l; ls a/b
umask 077; echo 1 >f; cp f g; cmp -s f g && stat -c '%a %s' g; echo 2 >missing/f || echo 3; sha256sum <f | cut -c1-8
printf 'a+\nb\n' >f; grep -c 'a+' f; grep -vxF b f; grep -q c f; echo $?; grep -s b f g; echo $?; tail -n +2 f
"""


@pytest.mark.parametrize("script", SCRIPTS.strip().splitlines())
def test_scripts_behave_as_in_dash(script, tmp_path):
    real = subprocess.run(["dash", "-c", script], cwd=tmp_path, env={}, capture_output=True, text=True, check=False)
    shell = Shell(bare()["w1"])
    assert (shell.script(f"cd /tmp; {script}"), shell.streams[1].text) == (real.returncode, real.stdout)


@pytest.mark.parametrize("command", ["sed 'w FILE'", "awk '{ print > \"FILE\" }'", "tee FILE", "/usr/bin/tee FILE"])
def test_a_script_cannot_write_on_this_machine(command, tmp_path):
    with pytest.raises(Unsupported):
        bare()["w1"].sh("echo text | " + command.replace("FILE", str(tmp_path / "file")))
    assert [*tmp_path.iterdir()] == []


def test_a_copy_is_independent(sim):
    before, other = sim.copy(), sim.copy()
    other["cp1"].sh("kubectl --namespace=shop delete secret saved")
    assert sim.changes_since(before) == []
    assert "cp3:/var/lib/etcd/member/snap/db" in other.changes_since(before)


def test_a_kubelet_without_its_certificate_is_not_ready(sim):
    sim["w1"].sh("sed -i /client-certificate/d /etc/kubernetes/kubelet.conf; systemctl restart kubelet")
    assert not is_ready(sim.nodes()["w1"])


def test_secrets_need_their_key(sim):
    sim["cp1"].sh("sed -i 's/secretbox/aescbc/' /etc/kubernetes/encryption.yaml; systemctl restart kube-apiserver")
    with pytest.raises(OSError, match="unable to transform key"):
        secrets(sim)


@pytest.mark.parametrize(("how", "code", "journaled"), [("ctrl_c", 130, "interrupted"), ("kill", 137, "started")])
def test_only_ctrl_c_lets_a_run_clean_up(sim, how, code, journaled):
    assert sim.run(f"upgrade --to {NEW} --no-probes", **{how: "apiservers@cp2"}).code == code
    assert sim.versions("kube-apiserver") == {"cp1": NEW, "cp2": NEW, "cp3": OLD}
    assert f'"outcome": "{journaled}"' in sim["cp1"].sh("tail -n 1 /var/log/kbootstrap/journal.jsonl")
    assert not sim.world.sessions
