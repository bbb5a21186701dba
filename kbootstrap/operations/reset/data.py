"""What a reset does to a host's data: it is deleted by name, moved aside, or left in place. Pure functions."""

import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from kbootstrap.agent.volumes.config import COPIES
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.grouping import grouped
from kbootstrap.layouts.setup import ARCHIVE
from kbootstrap.model.cluster import volumes_dir
from kbootstrap.model.validation.directory_checks import user_directories
from kbootstrap.operations.reset.contents import BACKUPS, CONTENTS, DATA, Content, Worth
from kbootstrap.operations.reset.target import Purpose, ResetOptions, Target
from kbootstrap.records.record import RECORD
from kbootstrap.shell import joined, quote, sh
from kbootstrap.steps.deletion import FUNCTIONS, Deleted, MovedAside, deletion_loss, words
from kbootstrap.steps.effects import Deletes, Effect, Keeps, Wipes
from kbootstrap.steps.step import Change, fingerprint

Disposal = Deleted | MovedAside | Keeps
"""What happens to a piece of data. `Keeps` leaves it where it is, which needs no step."""

_VOLUME = re.compile(r"pvc-[0-9a-f-]+_(?P<namespace>[a-z0-9-]+)_(?P<claim>[a-z0-9.-]+)")
"""The name that the local-path provisioner gives the directory of a volume."""
_RECORDS = "kbootstrap's records and saved files"
_BACKUPS = BACKUPS.directory / BACKUPS.names

IS_RELEASED = Succeeds(
    sh(
        t"[ ! -d {STATE_DIR} ] || {{ {{ [ -L {STATE_DIR} ] || mountpoint -q {STATE_DIR}; }} &&"
        t' [ -z "$(ls -A {STATE_DIR})" ]; }}'
    )
)
"""Whether kbootstrap's directory is gone, or is an empty mount point or link."""


def disposals(target: Target) -> list[Disposal]:
    """Return what happens to each piece of data on a host, in order."""
    by_data = grouped(target.own(DATA), lambda content: content.holds).values()
    own = (_disposal(target, contents) for contents in by_data)
    return [*_users_files(target), *_volumes(target), *filter(None, own)]


def _disposal(target: Target, contents: Sequence[Content]) -> Disposal | None:
    """Decide about contents that hold the same data."""
    options, holds, worth = target.options, contents[0].holds, contents[0].worth
    paths = tuple(path for content in contents for path in target.found(content))
    if worth == Worth.TEMPORARY:
        # Pods come and go until the kubelet stops, so these are named by their patterns.
        patterns = tuple(pattern for content in contents for pattern in content.patterns)
        return Deleted(f"delete {holds}", patterns, holds) if _may_delete(options, worth, holds) else None
    if not paths:
        return None
    if _may_delete(options, worth, holds):
        return Deleted(f"delete {holds}", paths, holds)
    is_in_the_way = worth == Worth.SHARED or (paths == (_BACKUPS,) and options.purpose != Purpose.REPLACE)
    return MovedAside(paths, holds, options.kept) if is_in_the_way else Keeps(paths, holds)


def _may_delete(options: ResetOptions, worth: Worth, holds: str) -> bool:
    if not options.allows(holds):
        return False
    if worth == Worth.SHARED:
        return options.purpose != Purpose.KEEP_DATA
    return worth == Worth.TEMPORARY or options.purpose == Purpose.RESET


def _users_files(target: Target) -> Iterator[Disposal]:
    """Move the user's files out of what is deleted, and off the disks that a new installation needs empty."""
    kept = target.options.kept
    for _, path, holds in user_directories(target.cluster):
        if target.is_own(path):
            yield MovedAside((path,), holds, kept / path.parent.relative_to("/"))
    listed = {content.directory for content in CONTENTS}
    for directory in (one for one in sorted(listed) if any(map(one.is_relative_to, target.mounted_disks))):
        if paths := tuple(path for path in target.entries(directory) if not (target.is_own(path) or path in listed)):
            yield MovedAside(paths, "files that are not kbootstrap's", kept / directory.relative_to("/"))


def _volumes(target: Target) -> Iterator[Disposal]:
    directory, options = volumes_dir(target.cluster), target.options
    if directory is None or not target.host.is_node or target.is_own(directory):
        return
    if target.local_volumes is None:
        yield Keeps((directory,), "the volumes on a shared file system")
        return
    for path in target.entries(directory):
        if path.name.startswith(COPIES):
            yield Deleted("delete the copies of volumes that an interrupted backup has left", (path,), None)
        if not (name := _VOLUME.fullmatch(path.name)):
            continue
        holds = f"the volume of the claim {name['namespace']}/{name['claim']}"
        if options.purpose == Purpose.RESET:
            yield Deleted(f"delete {holds}", (path,), holds)
        elif options.purpose == Purpose.REMOVE:
            # A restore never replaces a directory, so old data must not wait at its path for the host's return.
            yield MovedAside((path,), holds, directory / f"removed-{options.run}")
        else:
            yield Keeps((path,), holds)


def release(target: Target, directories: Sequence[PurePosixPath]) -> Change:
    """Return the last change of a reset, which removes kbootstrap's records, and those `directories` that are empty.

    The host's identity goes last: it protects all else from another cluster's commands.
    """
    options, lines = target.options, [FUNCTIONS]
    spared = [IDENTITY, RECORD.path]
    effects: set[Effect] = {Wipes(), *(one for one in disposals(target) if isinstance(one, Keeps))}
    if options.purpose == Purpose.KEEP_DATA:
        copy = options.kept / "records"
        effects.add(Keeps((STATE_DIR,), _RECORDS, copy))
        lines += [
            sh(t"require_unmounted {STATE_DIR}/*"),
            sh(t"(umask 077; mkdir -p {options.kept})"),
            sh(t"[ ! -d {STATE_DIR} ] || cp -aT {STATE_DIR}/ {copy}"),
            sh(t"sync -f {options.kept}"),
        ]
    else:
        effects.add(Deletes(_RECORDS))
    if options.purpose == Purpose.REPLACE:
        spared += [_BACKUPS, ARCHIVE]
    elif options.purpose == Purpose.REMOVE:  # the host's first backup may have begun since the plan was made
        lines.append(MovedAside((_BACKUPS,), BACKUPS.holds, options.kept).command)
    lines.append(
        sh(t"""\
set --
for path in {STATE_DIR}/* {STATE_DIR}/.[!.]*; do
  case $path in {joined(map(quote, spared), " | ")}) ;; *) set -- "$@" "$path" ;; esac
done
delete_paths "$@"
rmdir {words(directories)} 2>/dev/null || true
rm -f {RECORD.path} {IDENTITY}
rmdir {STATE_DIR} 2>/dev/null || true""")
    )
    return Change(
        "remove kbootstrap's records",
        joined(lines),
        fingerprint("release", options.purpose),
        diff=str(STATE_DIR),
        effects=frozenset(effects),
        losses=(deletion_loss((STATE_DIR,), _RECORDS),) if Deletes(_RECORDS) in effects else (),
    )
