"""Find the OS updates of hosts, and put their files there before the first host is taken out of service.

A host that cannot use its own package sources gets its updates from this machine's, or from loaded bundles.
"""

import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from kbootstrap.artifacts.artifact import ARCHITECTURES, Artifact
from kbootstrap.artifacts.deb.apt import Apt, Deb
from kbootstrap.artifacts.deb.packages import collect_debs, private_apts
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.distros.debian import DPKG_STATUS, REPORT_INTERRUPTED, UPDATES, query_script
from kbootstrap.distros.distro import Distro
from kbootstrap.engine.script import parse_message, task_script
from kbootstrap.errors import ArtifactError, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.updates import Updates, parse_updates
from kbootstrap.grouping import grouped, named
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.artifacts import cluster_proxy, hosts_supplied_from_here
from kbootstrap.planning.local_commands import run_local
from kbootstrap.shell import Script, sh
from kbootstrap.steps.package import export_script
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import log_as
from kbootstrap.transport.parallel import on_all

SCRIPT_SECONDS = 1800
"""The timeout for a refresh or a download, including the wait for another package manager."""


@dataclass(frozen=True, slots=True)
class UpdateFinder:
    """Finds and downloads updates. With `dry_run`, it refreshes only a copy of a host's package lists."""

    cluster: Cluster
    emit: Sink
    security_only: bool
    dry_run: bool
    _distros: dict[str, Distro] = field(default_factory=dict)
    _files: dict[str, Sequence[Artifact]] = field(default_factory=dict)
    """The updates of the hosts that get them from this machine."""

    def find(self, hosts: Mapping[str, Connection]) -> dict[str, Updates]:
        """Return the updates of each host. Raises an error if those of any host are unknown."""
        facts = on_all(hosts, lambda _name, host: read_facts(host, (Identity(),)))
        supplied = hosts_supplied_from_here(self.cluster, facts, hosts, cluster_proxy(self.cluster), self.emit)
        distros = {name: distro_of(host_facts[Identity()]) for name, host_facts in facts.items()}
        if not self.dry_run:
            action = "wait for other package managers"
            on_all(hosts, lambda name, host: self._run(host, action, distros[name].wait_until_idle))
        with_sources = {name: host for name, host in hosts.items() if name not in supplied}
        by_host = on_all(with_sources, lambda name, host: self._find_on_host(host, distros[name]))
        self._distros.update(distros)
        identities = {name: facts[name][Identity()] for name in hosts if name in supplied}
        for (release, arch), names in grouped(
            identities, lambda n: (identities[n].codename, identities[n].arch)
        ).items():
            for name, (updates, debs) in self._find_here(release, arch, {name: hosts[name] for name in names}).items():
                by_host[name], self._files[name] = updates, debs
        if problems := [Problem(f"{name}: {updates.error}") for name, updates in by_host.items() if updates.error]:
            commands = dict.fromkeys(f"`{distros[name].repair_command}`" for name in by_host if by_host[name].error)
            hint = f"repair the packages on the host, starting with {' or '.join(commands)}"
            hint += "; or omit --security-only" if self.security_only else ""
            raise PreflightFailed("the updates cannot be determined", problems, hint=hint)
        for held, names in grouped(by_host, lambda name: by_host[name].held).items():
            if held:
                why = "on hold, phased, or in need of another package's removal"
                self.emit(Note(f"not updated on {named(names)} ({why}): {' '.join(held)}", level="warning"))
        return {name: by_host[name] for name in hosts}

    def download(self, hosts: Mapping[str, Connection], updates: Mapping[str, Updates]) -> None:
        """Put the updates that `find` has returned on the hosts. Raises an error if they do not fit."""
        due = {name: host for name, host in hosts.items() if updates[name].is_due}
        on_all(due, lambda name, host: self._download(host, self._distros[name], updates[name], self._files.get(name)))

    @property
    def _environment(self) -> Mapping[str, str]:
        return proxy.environment if (proxy := cluster_proxy(self.cluster)) else {}

    def _find_on_host(self, host: Connection, distro: Distro) -> Updates:
        script = distro.find_updates_script(security_only=self.security_only, dry_run=self.dry_run)
        hint = "fix or remove the failing package source"
        hint += "; `artifacts: {packages: control-machine}` uses this machine's" if distro.takes_debs else ""
        return parse_updates(self._run(host, "refresh the package lists", script, hint))

    def _find_here(
        self, release: str, arch: str, hosts: Mapping[str, Connection]
    ) -> dict[str, tuple[Updates, Sequence[Artifact]]]:
        """Resolve the updates of hosts with this machine's apt, once for all hosts that have the same packages."""
        script = sh(t"{REPORT_INTERRUPTED}echo; {DPKG_STATUS}")
        states = on_all(hosts, lambda _name, host: self._run(host, "list the installed packages", script))
        by_host: dict[str, tuple[Updates, Sequence[Artifact]]] = {}
        cache, offline = default_cache(), self.cluster.settings.artifacts.source == "cache"
        arch = ARCHITECTURES.get(arch, arch)
        with private_apts(release, arch, cache, self.emit, self._environment, offline=offline) as (candidates, work):
            local = self._first_refreshed(candidates)
            query = query_script(sh(t"{local.options}"), security_only=self.security_only)
            for state, names in grouped(states, states.__getitem__).items():
                status = state.removeprefix("interrupted").lstrip()
                local.status.write_text(f"{status}\n", encoding="utf-8")
                fresh = sh(t"rm -f {local.home / 'pkgcache.bin'}\n")  # apt compares only size and time
                output = run_local("apt-get", ("sh", "-c", fresh + query), environment={**os.environ, "LC_ALL": "C"})
                updates = replace(parse_updates(output), interrupted=state.startswith("interrupted"))
                debs = [
                    Deb(package.name, package.version, package.arch) for package in updates.packages if not self.dry_run
                ]
                by_host |= dict.fromkeys(names, (updates, collect_debs(local, debs, cache, work).debs))
        return by_host

    def _first_refreshed(self, candidates: Sequence[Apt]) -> Apt:
        """Return the first apt that can read all of its sources. Raises ArtifactError or PreflightFailed."""
        first, *others = candidates
        try:
            first.refresh("--error-on=any")
        except ArtifactError as error:
            if not others:
                error.hint = "fix this machine's package sources (`apt-get update`), or load a bundle"
                raise
            instead = "; trying without third-party sources" if first.third_party else ""
            self.emit(Note(f"{error}{instead}", level="warning"))
            return self._first_refreshed(others)
        if first.repositories and self.security_only:
            message = "the updates come from bundles, which do not say which of them are security updates"
            raise PreflightFailed(message, hint="omit --security-only")
        if first.repositories:
            self.emit(Note("updates come from loaded bundles, which have only some packages", level="warning"))
        return first

    def _download(self, host: Connection, distro: Distro, updates: Updates, files: Sequence[Artifact] | None) -> None:
        """Put the files of the updates on a host: `files`, or else from its sources. A failure leaves none there."""
        try:
            self._run(host, "create the directory for updates", distro.clear_updates)
            if files is None and updates.packages:
                self._run(host, "download the updates", distro.download_script(updates.packages))
            for deb in files or ():
                host.put_file(str(deb.path), f"{UPDATES}/{deb.ref.name}_{deb.sha256[:12]}.deb")
            self._run(host, "find space for the updates", distro.require_space_script(updates.packages))
        except KbootstrapError:
            with suppress(KbootstrapError):
                host.run(distro.clear_updates)
            raise

    def _run(self, host: Connection, action: str, script: Script, hint: str = "fix the cause, then try again") -> str:
        """Run a script as a change is run, and return its output. Raises CommandFailed, naming the `action`."""
        change = Change(action, export_script(self._environment) + script, "")
        task = task_script([change], Script(), secrets.token_hex(8), scale=host.scale)

        def on_line(line: str) -> None:
            if (message := parse_message(line, task.marker)) and not message.isdigit():
                self.emit(Note(message, host.name))

        with log_as(action):
            result = host.run_script(task.text, timeout=SCRIPT_SECONDS * host.scale, on_line=on_line)
        output = "\n".join(line for line in result.text.splitlines() if not line.startswith(task.marker))
        replace(result, stdout=output.encode(), command="").require(f"could not {action}", hint=hint)
        return output
