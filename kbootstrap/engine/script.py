"""Builds one shell script for all changes of a task, and parses the progress from its output."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.kube.requests import CURL
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.steps.step import Change
from kbootstrap.transport.timeouts import scale_assignment

_PRELUDE = sh(t"""\
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
""")


_LOW_PRIORITY = sh(t"""\
renice -n 19 -p $$ >/dev/null
echo 19 2>/dev/null >/proc/self/autogroup || :
ionice -c 3 -p $$ 2>/dev/null || :
""")
"""Runs the rest of the script at the lowest CPU and I/O priority, where the kernel supports it.

With autogroup scheduling, niceness applies between sessions, so the group's is set too (see sched(7)).
"""

VERIFY_CHECKSUMS = Script("""\
are_whole() {
  if command -v openssl >/dev/null; then program='openssl dgst -sha256 -r'; else program=sha256sum; fi
  [ "$(printf '%.0s%s\\0' "$@" | xargs -0 $program | cut -c1-64)" = "$(printf '%s%.0s\\n' "$@")" ]
}
""")
"""Shell function that verifies checksums. Arguments: DIGEST FILE... Prefers OpenSSL, which is four times as fast."""


_REQUEST = Script(r"""
exec 3<>"/dev/tcp/$1/$2" && printf "%s /sha256/%s HTTP/1.0\r\n\r\n" "$3" "$4" >&3 && read -r status <&3 || exit 1
while read -r header && ((${#header} > 1)); do :; done <&3
[[ $status == HTTP/* ]] && exec cat <&3
""")
"""An HTTP client in bash, which Debian always has. Prints the body. Arguments: ADDRESS PORT METHOD DIGEST."""


FETCH_TIMEOUT = 600
"""The least timeout in seconds for an artifact where a stall cannot be told from a slow link."""

STALL_SECONDS = 60
"""How long a transfer may make no progress."""


def fetch_over_http(base: str, before: Sequence[str] = ()) -> Script:
    """Return a shell function `fetch DIGEST FILE...` that downloads from an artifact server, with three attempts.

    Each server URL in `before` is tried once before `base`.
    """
    # The first file, usually the only one, is buffered: curl's small writes double the CPU time.
    return VERIFY_CHECKSUMS + sh(t"""\
fetch() {{
  for base in {(*before, base, base, base)}; do
    if printf '%s\\n' "$@" | while read -r sha256 && read -r file; do
      [ "$file" != "$2" ] || file=-
      printf 'url = "%s/%s"\\noutput = "%s"\\n' "$base" "$sha256" "$file"
    done | stdbuf -o1M {CURL} --show-error --fail --fail-early --connect-timeout 5 \\
      --speed-limit 1 --speed-time {STALL_SECONDS} --config - >"$2" && are_whole "$@"; then return 0; fi
    printf '%.0s%s\\0' "$@" | xargs -0 rm -f
  done
  echo "the artifact with sha256 $1 did not arrive whole from $base, or another one after it" >&2
  return 1
}}
""")


def artifact_server_request(address: str, port: int, method: str, seconds: int) -> Script:
    """Return a command that sends one request to an artifact server without curl. The caller appends the digest."""
    return sh(t"{_bash_client(seconds)} {address} {port} {method}")


def _bash_client(seconds: int) -> Script:
    return sh(t"timeout {seconds} bash -c {quote(_REQUEST)} bash")


def fetch_without_curl(
    server: tuple[str, int], before: Sequence[tuple[str, int]] = (), seconds: int = FETCH_TIMEOUT
) -> Script:
    """Return what `fetch_over_http` does for a host without curl. Each server is an address and a port."""
    get = _bash_client(seconds)
    servers = [f"{address} {port}" for address, port in (*before, server, server, server)]
    return VERIFY_CHECKSUMS + sh(t"""\
fetch() {{
  while [ $# -gt 0 ]; do
    for server in {servers}; do
      if {get} ${{server% *}} ${{server#* }} GET "$1" >"$2" && are_whole "$1" "$2"; then shift 2; continue 2; fi
    done
    rm -f "$2"
    echo "the artifact with sha256 $1 did not arrive whole from $server" >&2
    return 1
  done
}}
""")


def fetch_from_dir(base: str) -> Script:
    """Return a shell function `fetch DIGEST FILE...` that takes pushed artifacts from the directory `base`."""
    return VERIFY_CHECKSUMS + sh(t"""\
fetch() {{
  while [ $# -gt 0 ]; do
    are_whole "$1" "{base}/$1" || {{ echo "the artifact with sha256 $1 did not arrive whole" >&2; return 1; }}
    mv -fT "{base}/$1" "$2"
    shift 2
  done
}}
""")


@dataclass(frozen=True, slots=True)
class TaskScript:
    """The shell script that applies a task's changes on a host. The progress lines it prints start with `marker`."""

    text: Script
    marker: str


def task_script(
    changes: Sequence[Change], fetch: Script, marker: str, *, low_priority: bool = False, scale: float = 1.0
) -> TaskScript:
    """Build a script that runs each change in its own subshell and stops at the first failure.

    `scale` multiplies the timeouts that the changes wrap in `scaled`.
    """
    parts = [
        _PRELUDE,
        sh(t"""tell() {{ printf '%s %s\\n' {marker} "$*"; }}\n"""),  # for a change's lines to the user
        scale_assignment(scale),
        _LOW_PRIORITY if low_priority else Script(),
        fetch,
    ]
    for number, change in enumerate(changes):
        parts.append(sh(t"(\n{change.script}\n) </dev/null\nprintf '%s\\n' '{marker} {number}'\n"))
    return TaskScript(joined(parts, ""), marker)


def parse_progress(line: str, marker: str) -> int | None:
    """Return the index of the change that an output line reports as applied, or None."""
    number = parse_message(line, marker) or ""
    return int(number) if number.isdigit() else None


def parse_message(line: str, marker: str) -> str | None:
    """Return the text after the marker in an output line, or None if the line has no marker."""
    head, _, text = line.rstrip().partition(" ")
    return text if head == marker else None
