"""Builds one shell script for all changes of a task, and parses the progress from its output."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.kube.requests import CURL
from kbootstrap.steps.step import Change, quote
from kbootstrap.transport.timeouts import scale_assignment

_PRELUDE = """\
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
"""

_TELL = """\
tell() {{ printf '%s %s\\n' {marker} "$*"; }}
"""
"""Shell function with which a change sends a line to the user."""

_LOW_PRIORITY = """\
renice -n 19 -p $$ >/dev/null
echo 19 2>/dev/null >/proc/self/autogroup || :
ionice -c 3 -p $$ 2>/dev/null || :
"""
"""Runs the rest of the script at the lowest CPU and I/O priority, where the kernel supports it.

With autogroup scheduling, niceness applies between sessions, so the group's is set too (see sched(7)).
"""

VERIFY_CHECKSUMS = """\
are_whole() {
  if command -v openssl >/dev/null; then program='openssl dgst -sha256 -r'; else program=sha256sum; fi
  [ "$(printf '%.0s%s\\0' "$@" | xargs -0 $program | cut -c1-64)" = "$(printf '%s%.0s\\n' "$@")" ]
}
"""
"""Shell function that verifies checksums. Arguments: DIGEST FILE... Prefers OpenSSL, which is four times as fast."""

_FETCH_HTTP = """\
fetch() {{
  for base in {bases}; do
    if printf '%s\\n' "$@" | while read -r sha256 && read -r file; do
      [ "$file" != "$2" ] || file=-
      printf 'url = "%s/%s"\\noutput = "%s"\\n' "$base" "$sha256" "$file"
    done | stdbuf -o1M {curl} --show-error --fail --fail-early --connect-timeout 5 \\
      --speed-limit 1 --speed-time {stall} --config - >"$2" && are_whole "$@"; then return 0; fi
    printf '%.0s%s\\0' "$@" | xargs -0 rm -f
  done
  echo "the artifact with sha256 $1 did not arrive whole from $base, or another one after it" >&2
  return 1
}}
"""
"""Downloads with curl. The first file, usually the only one, is buffered: curl's small writes double the CPU time."""

_REQUEST = r"""
exec 3<>"/dev/tcp/$1/$2" && printf "%s /sha256/%s HTTP/1.0\r\n\r\n" "$3" "$4" >&3 && read -r status <&3 || exit 1
while read -r header && ((${#header} > 1)); do :; done <&3
[[ $status == HTTP/* ]] && exec cat <&3
"""
"""An HTTP client in bash, which Debian always has. Prints the body. Arguments: ADDRESS PORT METHOD DIGEST."""

_FETCH_WITH_BASH = """\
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
"""

_FETCH_PUSHED = """\
fetch() {{
  while [ $# -gt 0 ]; do
    are_whole "$1" "{base}/$1" || {{ echo "the artifact with sha256 $1 did not arrive whole" >&2; return 1; }}
    mv -fT "{base}/$1" "$2"
    shift 2
  done
}}
"""

FETCH_TIMEOUT = 600
"""The least timeout in seconds for an artifact where a stall cannot be told from a slow link."""

STALL_SECONDS = 60
"""How long a transfer may make no progress."""


def fetch_over_http(base: str, before: Sequence[str] = ()) -> str:
    """Return a shell function `fetch DIGEST FILE...` that downloads from an artifact server, with three attempts.

    Each server URL in `before` is tried once before `base`.
    """
    bases = " ".join(map(quote, (*before, base, base, base)))
    return VERIFY_CHECKSUMS + _FETCH_HTTP.format(curl=CURL, bases=bases, stall=STALL_SECONDS)


def artifact_server_request(address: str, port: int, method: str, seconds: int) -> str:
    """Return a command that sends one request to an artifact server without curl. The caller appends the digest."""
    return f"{_bash_client(seconds)} {quote(address)} {port} {method}"


def _bash_client(seconds: int) -> str:
    return f"timeout {seconds} bash -c {quote(_REQUEST)} bash"


def fetch_without_curl(
    server: tuple[str, int], before: Sequence[tuple[str, int]] = (), seconds: int = FETCH_TIMEOUT
) -> str:
    """Return what `fetch_over_http` does for a host without curl. Each server is an address and a port."""
    servers = " ".join(quote(f"{address} {port}") for address, port in (*before, server, server, server))
    return VERIFY_CHECKSUMS + _FETCH_WITH_BASH.format(get=_bash_client(seconds), servers=servers)


def fetch_from_dir(base: str) -> str:
    """Return a shell function `fetch DIGEST FILE...` that takes pushed artifacts from the directory `base`."""
    return VERIFY_CHECKSUMS + _FETCH_PUSHED.format(base=base)


@dataclass(frozen=True, slots=True)
class TaskScript:
    """The shell script that applies a task's changes on a host. The progress lines it prints start with `marker`."""

    text: str
    marker: str


def task_script(
    changes: Sequence[Change], fetch: str, marker: str, *, low_priority: bool = False, scale: float = 1.0
) -> TaskScript:
    """Build a script that runs each change in its own subshell and stops at the first failure.

    `scale` multiplies the timeouts that the changes wrap in `scaled`.
    """
    parts = [
        _PRELUDE,
        _TELL.format(marker=marker),
        scale_assignment(scale),
        _LOW_PRIORITY if low_priority else "",
        fetch,
    ]
    for number, change in enumerate(changes):
        parts.append(f"(\n{change.script}\n) </dev/null\nprintf '%s\\n' '{marker} {number}'\n")
    return TaskScript("".join(parts), marker)


def parse_progress(line: str, marker: str) -> int | None:
    """Return the index of the change that an output line reports as applied, or None."""
    number = parse_message(line, marker) or ""
    return int(number) if number.isdigit() else None


def parse_message(line: str, marker: str) -> str | None:
    """Return the text after the marker in an output line, or None if the line has no marker."""
    head, _, text = line.rstrip().partition(" ")
    return text if head == marker else None
