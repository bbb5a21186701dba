"""One shell script for all changes of a task, and what its output says about how far it came."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import at_scale
from kbootstrap.steps.step import Change, quote

_PRELUDE = """\
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
"""

_TELL = """\
tell() {{ printf '%s %s\\n' {marker} "$*"; }}
"""
"""For changes: a line for the person who watches."""

_GENTLY = """\
renice -n 19 -p $$ >/dev/null
echo 19 2>/dev/null >/proc/self/autogroup || :
ionice -c 3 -p $$ 2>/dev/null || :
"""
"""Everything that follows runs only when nothing else wants to, as far as the kernel has what that takes.

Where it groups processes by session, niceness counts between the groups (sched(7)).
"""

_ARE_WHOLE = """\
are_whole() {
  if command -v openssl >/dev/null; then program='openssl dgst -sha256 -r'; else program=sha256sum; fi
  [ "$(printf '%.0s%s\\0' "$@" | xargs -0 $program | cut -c1-64)" = "$(printf '%s%.0s\\n' "$@")" ]
}
"""
"""Whether files have their digests: DIGEST FILE...; OpenSSL is four times as fast where it is there."""

_FETCH_HTTP = """\
fetch() {{
  for base in {bases}; do
    if printf '%s\\n' "$@" | while read -r sha256 && read -r file; do
      [ "$file" != "$2" ] || file=-
      printf 'url = "%s/%s"\\noutput = "%s"\\n' "$base" "$sha256" "$file"
    done | stdbuf -o1M {curl} --show-error --fail --fail-early --connect-timeout 5 --max-time {timeout} \\
      --config - >"$2" && are_whole "$@"; then return 0; fi
    printf '%.0s%s\\0' "$@" | xargs -0 rm -f
  done
  echo "the artifact with sha256 $1 did not arrive whole from $base, or another one after it" >&2
  return 1
}}
"""
"""The first file, mostly the only one, goes through a buffer: curl's own small writes take twice the processor time."""

_REQUEST = r"""
exec 3<>"/dev/tcp/$1/$2" && printf "%s /sha256/%s HTTP/1.0\r\n\r\n" "$3" "$4" >&3 && read -r status <&3 || exit 1
while read -r header && ((${#header} > 1)); do :; done <&3
[[ $status == HTTP/* ]] && exec cat <&3
"""
"""An HTTP client in bash, which every Debian has; it prints the body. Arguments: ADDRESS PORT METHOD DIGEST."""

_FETCH_WITH_BASH = """\
fetch() {{
  while [ $# -gt 0 ]; do
    for attempt in 1 2 3; do
      if {get} "$1" >"$2" && are_whole "$1" "$2"; then shift 2; continue 2; fi
    done
    rm -f "$2"
    echo "the artifact with sha256 $1 did not arrive whole from {address}:{port}" >&2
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
"""Seconds one artifact may take: 100 MB over a line of 1.5 Mbit/s."""


def fetch_over_http(base: str, before: Sequence[str] = ()) -> str:
    """A shell function `fetch DIGEST FILE...` that takes artifacts from a depot, which is asked up to three times.

    The addresses `before` are each asked once, first.
    """
    bases = " ".join(map(quote, (*before, base, base, base)))
    return _ARE_WHOLE + _FETCH_HTTP.format(curl=CURL, bases=bases, timeout=FETCH_TIMEOUT)


def depot_request(address: str, port: int, method: str, seconds: int) -> str:
    """A command that sends one request to a depot without curl; the digest is appended as its last argument."""
    return f"timeout {seconds} bash -c {quote(_REQUEST)} bash {quote(address)} {port} {method}"


def fetch_without_curl(address: str, port: int) -> str:
    """A shell function `fetch DIGEST FILE...` for a host that has no curl yet; it tries a depot up to three times."""
    get = depot_request(address, port, "GET", FETCH_TIMEOUT)
    return _ARE_WHOLE + _FETCH_WITH_BASH.format(get=get, address=address, port=port)


def fetch_from_folder(base: str) -> str:
    """A shell function `fetch DIGEST FILE...` that takes artifacts from where they were pushed to."""
    return _ARE_WHOLE + _FETCH_PUSHED.format(base=base)


@dataclass(frozen=True, slots=True)
class TaskScript:
    """The script of a task. `marker` begins the lines in which it reports."""

    text: str
    marker: str


def task_script(
    changes: Sequence[Change], fetch: str, marker: str, *, gentle: bool = False, scale: float = 1.0
) -> TaskScript:
    """Every change in a subshell of its own; the script stops at the first that fails.

    `scale` is the factor for what changes have `scaled`.
    """
    parts = [_PRELUDE, _TELL.format(marker=marker), at_scale(scale), _GENTLY if gentle else "", fetch]
    for number, change in enumerate(changes):
        parts.append(f"(\n{change.script}\n) </dev/null\nprintf '%s\\n' '{marker} {number}'\n")
    return TaskScript("".join(parts), marker)


def finished(line: str, marker: str) -> int | None:
    """The number of the change that a line of output reports as made."""
    number = told(line, marker) or ""
    return int(number) if number.isdigit() else None


def told(line: str, marker: str) -> str | None:
    """What a line of output is meant to say to the person who watches."""
    head, _, text = line.rstrip().partition(" ")
    return text if head == marker else None
