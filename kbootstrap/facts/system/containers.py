"""Find the process of a container on its node, without the container runtime."""

from kbootstrap.shell import Script, sh


def find_container(container: str) -> Script:
    """Return shell code that sets `process` to the /proc directory of the container with this ID."""
    return sh(t"""\
process=
for file in $(grep -slF {container} /proc/[0-9]*/cgroup); do
  [ "${{file%/*}}/ns/net" -ef /proc/self/ns/net ] || process=${{file%/*}}
done
[ -n "$process" ] || {{ echo "the pod's container has no process"; exit 1; }}
""")
